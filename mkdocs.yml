# Build with ./run docs. It copies the pages to docs_dir in the repository's layout, so the same
# links work in both places.
site_name: etcd for Juju
docs_dir: .cache/manual
site_dir: build/site
use_directory_urls: false
strict: true
theme:
  name: readthedocs
  highlightjs: false
extra_css: [docs/site.css]
markdown_extensions:
  - pymdownx.superfences
  - toc: {permalink: true}
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
not_in_nav: |
  /benchmarks/
  /docs/adr/0*
  /resources/
  /terraform/
nav:
  - Overview: README.md
  - Contents: docs/index.md
  - docs/tutorial/first-cluster.md
  - In an outage:
      - docs/how-to/troubleshoot.md
      - docs/how-to/replace-a-dead-machine.md
      - docs/how-to/recover-from-lost-quorum.md
      - docs/how-to/restore.md
      - docs/how-to/recover-a-lost-application.md
      - docs/how-to/point-in-time-recovery.md
      - docs/how-to/revert-keys.md
      - docs/how-to/undo-a-restore.md
      - docs/how-to/fail-over.md
      - docs/how-to/slow-cluster.md
      - docs/how-to/free-space.md
  - Set up:
      - docs/how-to/production.md
      - docs/how-to/back-up.md
      - docs/how-to/back-up-to-s3.md
      - docs/how-to/monitor.md
      - docs/how-to/networks.md
      - docs/how-to/create-a-standby.md
      - docs/how-to/move-in-from-etcd.md
      - docs/how-to/move-in-from-charmhub.md
      - docs/how-to/restore-a-charmhub-backup.md
  - Operate:
      - docs/how-to/upgrade.md
      - docs/how-to/scale.md
      - docs/how-to/maintain.md
      - docs/how-to/upgrade-ubuntu.md
      - docs/how-to/storage.md
      - docs/how-to/rotate-certificates.md
      - docs/how-to/switch-over.md
      - docs/how-to/dashboard.md
      - docs/how-to/copy-keys.md
      - docs/how-to/audit.md
      - docs/how-to/change-the-engine.md
  - Connect clients:
      - docs/how-to/access.md
      - docs/how-to/relate-a-charm.md
      - docs/how-to/move-an-application.md
      - docs/how-to/cross-model-relations.md
      - docs/how-to/etcd-for-kubernetes.md
      - docs/how-to/use-the-python-client.md
      - docs/how-to/test-with-pytest.md
  - Without Juju:
      - docs/how-to/run-raftkvd-without-juju.md
      - docs/how-to/back-up-without-juju.md
      - docs/how-to/recover-without-juju.md
      - docs/how-to/change-addresses-without-juju.md
  - Reference:
      - docs/reference/actions.md
      - docs/reference/configuration.md
      - docs/reference/statuses.md
      - docs/reference/self-healing.md
      - docs/reference/manual-procedures.md
      - docs/reference/relations.md
      - docs/reference/membership.md
      - docs/reference/privileges.md
      - docs/reference/backups.md
      - docs/reference/standbys.md
      - docs/reference/metrics.md
      - docs/reference/diagnostics.md
      - docs/reference/etcd-engine.md
      - docs/reference/raftkvd.md
      - docs/reference/raftkvd-flags.md
      - docs/reference/compiled-engine.md
      - docs/reference/raftkvctl.md
      - docs/reference/python-api.md
      - docs/reference/python-guarantees.md
      - docs/reference/limits.md
      - docs/reference/limits-and-differences.md
      - docs/reference/charmhub-charm.md
      - docs/reference/etcd-test-suites.md
      - docs/reference/upgrading-from-0.2.md
      - docs/reference/upgrading-from-0.1.md
      - docs/reference/juju-behaviours.md
  - Explanation:
      - docs/explanation/bootstrap.md
      - docs/explanation/trust.md
      - docs/explanation/durability.md
      - docs/explanation/restore.md
      - docs/explanation/simulation.md
      - docs/explanation/localjuju.md
      - docs/adr/index.md
  - Project:
      - CHANGELOG.md
      - SECURITY.md
      - ARCHITECTURE.md
      - CONTRIBUTING.md
