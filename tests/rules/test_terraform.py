"""The Terraform module knows the options and endpoints that the charm has."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).resolve().parents[2]
MODULE = ROOT / "terraform"
PROVIDERS = os.environ.get("TERRAFORM_PROVIDERS", "")
"""A folder with the provider juju/juju, as `terraform providers mirror` makes it."""
needs_terraform = pytest.mark.skipif(
    shutil.which("terraform") is None, reason="terraform is not here"
)


def terraform(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Run it without its look for newer versions, and without anybody's settings."""
    environment = {
        "PATH": os.environ["PATH"],
        "CHECKPOINT_DISABLE": "1",
        "TF_CLI_CONFIG_FILE": os.devnull,
    }
    return subprocess.run(
        ["terraform", *words],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )


def test_every_option_can_be_set_and_no_other():
    options = yaml.safe_load((ROOT / "config.yaml").read_text())["options"]
    text = (MODULE / "variables.tf").read_text().partition('variable "config"')[2]
    listed = re.findall(r'^ +"([\w-]+)",$', text, re.MULTILINE)
    assert listed == sorted(options)


def test_every_endpoint_is_an_output():
    metadata = yaml.safe_load((ROOT / "metadata.yaml").read_text())
    text = (MODULE / "outputs.tf").read_text()
    for role in ("provides", "requires"):
        body = text.partition(f'output "{role}"')[2].partition("\n}\n")[0]
        found = dict(re.findall(r'^ +(\w+) += "([\w-]+)"$', body, re.MULTILINE))
        assert found == {name.replace("-", "_"): name for name in metadata[role]}


@needs_terraform
def test_the_module_is_formatted():
    done = terraform(MODULE, "fmt", "-check", "-diff")
    assert done.returncode == 0, done.stdout + done.stderr


@needs_terraform
@pytest.mark.parametrize(
    ("words", "problem"),
    [
        ((), ""),
        (("-var", 'config={snapshot-schedule="daily"}'), ""),
        (("-var", 'config={snapshot_schedule="daily"}'), "no option"),
        (("-var", "resources={}"), ""),
        (("-var", 'resources={etcd="./etcd"}'), "attach-resource"),
        (("-var", "units=0"), "at least one"),
        (("-var", "base=ubuntu@20.04"), "ubuntu@22.04"),
    ],
)
def test_wrong_values_are_refused_before_anything_is_deployed(tmp_path, words, problem):
    """The variables alone: they need no provider."""
    shutil.copy(MODULE / "variables.tf", tmp_path)
    done = terraform(
        tmp_path,
        "plan",
        "-input=false",
        "-no-color",
        "-var=model_uuid=x",
        "-var=charm_path=x",
        *words,
    )
    assert (done.returncode == 0) is (not problem), done.stderr
    assert problem in done.stderr


@needs_terraform
@pytest.mark.weekly
@pytest.mark.skipif(not PROVIDERS, reason="TERRAFORM_PROVIDERS names no provider juju/juju")
def test_the_provider_takes_the_module(tmp_path):
    shutil.copytree(MODULE, tmp_path / "module")
    for words in (("init", "-backend=false", f"-plugin-dir={PROVIDERS}"), ("validate",)):
        done = terraform(tmp_path / "module", *words)
        assert done.returncode == 0, done.stdout + done.stderr
