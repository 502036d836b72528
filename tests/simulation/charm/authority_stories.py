"""Stories beside a related authority: what happens to it, and how their end is judged."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from etcd_charm.cluster.interfaces.rotation import PLANES
from tests.simulation.charm.authority import FLAWS, FOREIGN_DOMAIN, Mood
from tests.simulation.charm.certified_model import CertifiedModel, NeedsForce
from tests.simulation.charm.handshakes import read_end_s, read_names
from tests.simulation.charm.stories import (
    CALM_STEPS,
    TYPED,
    begin_story,
    correct_all,
    judge,
    run_action,
    settle,
    type_line,
)
from tests.simulation.charm.whole_model import Agent, Fault, describe

NAMES = "certificate-extra-sans"
LAST_NAME = "last.example.org"
STOPS = 4
"""Moments of certificates at which the clock stops on its way. Hooks for further ones come late."""


def come_to_rest(model: CertifiedModel) -> None:
    """Run the hooks that are due, and those that they cause."""
    now_s = model.now_s
    while model.step() and model.now_s == now_s:
        pass


def pass_to(model: CertifiedModel, end_s: int) -> None:
    model.trace.append(f"--- {end_s - model.now_s} s pass")
    come_to_rest(model)
    for _ in range(STOPS):
        model.now_s = max(model.now_s, min([end_s, *model.list_due()]))
        come_to_rest(model)
        if model.now_s >= end_s:
            return
    model.now_s = end_s
    come_to_rest(model)


def pass_an_end(model: CertifiedModel) -> None:
    """Let the clock go just beyond the end of a related certificate that a unit has."""
    machines = [model.find_machine(unit) for unit in model.present]
    ends = [read_end_s(one.files["server.crt"]) for one in machines if one.related_authority]
    if ends:
        pass_to(model, max(model.now_s, model.whims.choice(ends)) + 1)


def change_mood(model: CertifiedModel, mood: Mood) -> None:
    assert model.authority is not None
    model.trace.append(f"--- the authority {mood.value}")
    model.authority.mood = mood
    model.call_authority()


def disturb_authority(model: CertifiedModel) -> None:
    """Let one thing happen to the authority, or relate one."""
    authority, whims = model.authority, model.whims
    happening = whims.random()
    if authority is None:
        model.relate(is_legacy=happening < 0.3)
        if model.authority is not None and whims.random() < 0.5:
            change_mood(model, whims.choice(list(Mood)))
    elif happening < 0.65:
        change_mood(model, whims.choice([*Mood, Mood.BEHAVES, Mood.SILENT, Mood.SHORT_LIVED]))
    elif happening < 0.8 and authority.answers:
        model.trace.append("--- the authority withdraws a certificate")
        authority.withdraw(whims.choice(list(authority.answers)))
        model.tell_units()
        model.call_authority()
    else:
        model.unrelate()


def type_action(model: CertifiedModel) -> None:
    """Type an action that certificates have a part in, with parameters that get it accepted."""
    whims = model.whims
    name, params = whims.choice(
        [
            ("rotate-ca", {"plane": whims.choice(PLANES)}),
            ("rotate-ca", {"plane": "server"}),
            ("rotate-ca", {"plane": "client", "drop-old": True}),
            ("rotate-certificates", {}),
            ("restore", {"path": str(min(model.folder.glob("snapshot-*.db")))}),
            ("pause", {}),
            ("resume", {}),
        ]
    )
    is_for_leader = name in ("rotate-ca", "restore") and model.leader is not None
    agent = model.agents[model.leader if is_for_leader else whims.choice(model.staying).name]
    if not agent.takes_actions:
        return
    machine = model.find_machine(agent.actor)
    former = machine.files.get("peer.crt")
    is_done = not run_action(model, name, params, agent)
    if (
        name == "rotate-certificates"
        and is_done
        and former
        and former == machine.files["peer.crt"]
    ):
        raise Fault(f"{agent.actor.name} is said to have new certificates, and has none")
    if is_done and "trusted no more" in str(agent.context.action_results):
        is_read = machine.read_trusted("client-ca.crt") == machine.files["client-ca.crt"]
        if agent.actor.is_running and not is_read:
            raise Fault(f"{agent.actor.name} trusts an authority that is said to be dropped")


def change_units(model: CertifiedModel) -> None:
    """Add a unit, remove one, or both: the last member has to wait for its successor."""
    whims, staying = model.whims, model.staying
    if len(staying) == 1 or (len(model.present) < 4 and whims.random() < 0.5):
        model.add_unit()
    if len(model.staying) > 1 and whims.random() < 0.6:
        model.remove_unit(whims.choice(staying).name)


def switch_machine(model: CertifiedModel) -> None:
    """Switch one machine off, or on again. Its unit may be removed meanwhile."""
    agents = list(model.agents.values())
    if down := [agent for agent in agents if agent.is_down]:
        model.switch_on(down[0])
        return
    agent = model.whims.choice(agents)
    model.switch_off(agent)
    if model.whims.random() < 0.4:
        if model.staying == [agent.actor]:
            model.add_unit()
        model.remove_unit(agent.actor.name)


def type_names(model: CertifiedModel) -> None:
    names = ("a.example.org", "{unit}.example.org,10.1.1.1", f"a.{FOREIGN_DOMAIN}", None)
    model.configure(NAMES, model.whims.choice(names))


def replace_key(model: CertifiedModel) -> None:
    if model.authority is not None:
        model.trace.append("--- the authority takes another key")
        model.authority.change_root(model.now_s)
        model.call_authority()


HAPPENINGS: dict[Callable[[CertifiedModel], None], int] = {
    disturb_authority: 5,
    replace_key: 2,
    pass_an_end: 3,
    type_names: 2,
    type_action: 3,
    change_units: 2,
    switch_machine: 2,
    type_line: 3,
}
"""With their weights. Each story leaves some out and favours others, so that rare ones meet."""


def settle_certificates(model: CertifiedModel) -> None:
    """Go on until nothing is left to do within the hour."""
    for _ in range(CALM_STEPS):
        if not model.step():
            return


def mend_authority(model: CertifiedModel) -> None:
    """Let the authority behave, and do what the status and `troubleshoot.md` tell the operator."""
    authority = model.authority
    if authority is None:
        return
    has_erred = any(answer.mood in FLAWS for answer in authority.answers.values())
    pass_to(model, model.now_s + 2 * 3600)
    if authority.is_legacy:
        model.configure(NAMES, LAST_NAME)
    elif has_erred:
        for agent in list(model.agents.values()):
            if "the TLS provider" in agent.status.message:
                run_action(model, "rotate-certificates", {}, agent)


def judge_certificate(model: CertifiedModel, agent: Agent) -> None:
    """In the end a unit serves what is asked for, of the related authority if there is one."""
    machine, name = model.find_machine(agent.actor), agent.actor.name
    if "authority" in agent.status.message or "provider" in agent.status.message:
        raise Fault(f"{name} still speaks of an authority")
    if model.authority is None:
        if machine.related_authority:
            raise Fault(f"{name} serves with an authority that is related no more")
    elif refusal := machine.judge_server(model.authority.root.certificate):
        raise Fault(f"clients of the related authority refuse {name}: {refusal}")
    extra = {one for one in read_names(machine.files["server.crt"]) if ".example." in one}
    if extra != set(model.options.get(NAMES, "").split()):
        raise Fault(f"{name} serves with the names {sorted(extra)}")


def end_story(model: CertifiedModel) -> None:
    if model.authority is not None:
        change_mood(model, Mood.BEHAVES)
    correct_all(model)
    mend_authority(model)
    settle(model)
    settle_certificates(model)
    judge(model)
    if model.app_bag.get("rotation"):
        raise Fault("a rotation does not end")
    for agent in model.agents.values():
        judge_certificate(model, agent)


def tell_authority_story(
    seed: int, folder: Path, kind: type[CertifiedModel] = CertifiedModel
) -> None:
    """Tell a story; raise `Fault` with its end if something is wrong.

    One that comes to need `remove-unit --force`, as `trust.md` says it may, ends there.
    """
    with begin_story(seed, folder, kind) as model, suppress(NeedsForce):
        try:
            if model.whims.random() < 0.7:
                model.relate(is_legacy=model.whims.random() < 0.3)
                come_to_rest(model)
            weights = [usual * model.whims.choice([0.01, 1, 3]) for usual in HAPPENINGS.values()]
            for happen in model.whims.choices(list(HAPPENINGS), weights, k=TYPED):
                happen(model)
                for _ in range(model.whims.choice([0, 1, 4, 10])):
                    model.step()
            end_story(model)
        except Fault as fault:
            raise Fault(f"seed {seed}: {fault}\n{describe(model)}") from fault
