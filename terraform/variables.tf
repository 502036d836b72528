variable "app_name" {
  description = "Name of the application."
  type        = string
  default     = "etcd"
}

variable "model_uuid" {
  description = "UUID of the model to deploy to."
  type        = string
}

variable "charm_path" {
  description = "The packed charm: dist/etcd.charm, as ./run pack writes it."
  type        = string
}

variable "base" {
  description = "Operating system of the machines."
  type        = string
  default     = "ubuntu@24.04"

  validation {
    condition     = contains(["ubuntu@22.04", "ubuntu@24.04", "ubuntu@26.04"], var.base)
    error_message = "The charm runs on ubuntu@22.04, ubuntu@24.04 and ubuntu@26.04."
  }
}

variable "units" {
  description = "Number of members: an odd one, three to lose one."
  type        = number
  default     = 3

  validation {
    condition     = var.units >= 1 && floor(var.units) == var.units
    error_message = "There has to be a whole number of units, at least one."
  }
}

variable "machines" {
  description = "Machines to deploy to, one unit on each; units then counts for nothing."
  type        = set(string)
  default     = null
}

variable "constraints" {
  description = "What the machines have to have, such as \"arch=amd64 mem=4G\"."
  type        = string
  default     = "arch=amd64"
}

variable "storage_directives" {
  description = "Storage by name, such as { data = \"ebs-ssd,20G\" }. Without storage, or on Juju 3.6 without a pool, the data is on the root disk."
  type        = map(string)
  default     = {}
}

variable "endpoint_bindings" {
  description = "Spaces of the endpoints: cluster for members, db for clients."
  type = set(object({
    endpoint = optional(string)
    space    = string
  }))
  default = null
}

variable "resources" {
  description = "Must be empty: the provider cannot upload files, and a local charm has no revisions."
  type        = map(string)
  default     = null

  validation {
    condition     = try(length(var.resources), 0) == 0
    error_message = "Terraform cannot attach files to a local charm. After the apply, run juju attach-resource."
  }
}

variable "config" {
  description = "Options of the charm, by name."
  type        = map(string)
  default     = {}

  validation {
    condition = length(setsubtract(keys(var.config), [
      "archive-age",
      "audit-log",
      "auth-enabled",
      "auto-compaction-mode",
      "auto-compaction-retention",
      "bind_to_all_interfaces",
      "bind_with_insecure_http",
      "certificate-expiry-warning-days",
      "certificate-extra-sans",
      "channel",
      "compiled-engine",
      "early-compaction",
      "election_timeout",
      "enable-v2",
      "engine",
      "follow",
      "heartbeat_interval",
      "leader-zone",
      "legacy-port",
      "log-level",
      "management_port",
      "memory-limit",
      "metrics-port",
      "nagios_context",
      "nagios_servicegroups",
      "network-profile",
      "old-snapshot-keys",
      "pause-after-unit-refresh",
      "port",
      "quota",
      "recovery-window",
      "remove-dead-members-after",
      "reserved-prefixes",
      "restore-drill",
      "snapd_refresh",
      "snapshot-key",
      "snapshot-retention",
      "snapshot-schedule",
      "snapshot_count",
      "tls",
      "tls_cipher_suites",
    ])) == 0
    error_message = "The charm has no option of one of these names: ${join(", ", keys(var.config))}."
  }
}
