# Where Juju 3.6 and 4.0 differ, in a model whose charms must pass on both; and what either defers.
version: 1
worlds_from: cases.yaml
defaults: {world: orchard, context: {kind: hook, hook: update-status, leader: false}}

cases:
- {id: four-secret-uri, with: &both {model: {config: {localjuju-versions: "3.6,4.0"}}}, steps: [{run: [secret-add, --owner, unit, abc=1], stdout_match: "secret://2b9df0a4-7f63-4a39-8f29-5f6f5a7a8f10/[0-9a-v]{20}\n"}]}
- {id: four-no-leader-settings, with: *both, steps: [{run: [leader-get], exit: 127, stderr_match: "leader-get: command not found.*"}, {run: [leader-set, a=b], exit: 127, stderr_match: ".*not found.*"}]}
- {id: four-no-payloads-and-metrics, with: *both, steps: [{run: [payload-register, docker, web, "1"], exit: 127, stderr_match: ".*not found.*"}, {run: [add-metric, a=1], exit: 127, stderr_match: ".*not found.*"}]}
- {id: three-has-leader-settings, steps: [{run: [leader-get], stdout: "{}\n"}]}
- {id: storage-listed-before-it-is-there, with: {storage: {shed/3: {location: /srv/shed/shed/3, attached: apple/1, provisioned: false}}}, steps: [{run: [storage-list, shed], stdout: "shed/2\nshed/3\n"}, {run: [storage-get, -s, shed/3, location], exit: 2, stderr: "ERROR invalid value \"shed/3\" for option -s: storage shed/3 not provisioned\n"}]}
- {id: secrets-stay-when-the-rest-is-refused, steps: [{run: [secret-add, --owner, unit, --label, early, abc=1], stdout_match: "secret:.*"}, {run: [relation-set, -r, "1", ripe=maybe]}, {run: [open-port, "80", --endpoints, moon]}], finish: ok, flush_refused: true, after: [{state: relations.1.units.apple/1.ripe, equals: "no"}, {as: apple/1, run: [secret-get, --label, early], stdout: "abc: \"1\"\n"}]}
- {id: no-grant-by-a-relation-that-is-being-removed, with: {relations: {5: {life: dying}}}, steps: [{run: [secret-add, --owner, unit, --label, early, abc=1], stdout_match: "secret:.*"}, {run: [secret-grant, "secret:c000000000000000unit", -r, "5"]}], finish: ok, flush_refused: true, after: [{state: secrets.c000000000000000unit.grants, equals: []}, {as: apple/1, run: [secret-get, --label, early], stdout: "abc: \"1\"\n"}]}
- {id: secret-of-the-app-removed-by-a-follower-ends-the-hook, steps: [{run: [secret-remove, "secret:c0000000000000000app", --revision, "1"]}], finish: ok, flush_refused: true, after: [{state: secrets.c0000000000000000app.latest, equals: 2}]}
- {id: races-goal-state-fails-while-a-unit-leaves, with: {model: {config: {localjuju-races: true}}, units: {apple/2: {life: dying}}}, steps: [{run: [goal-state], exit: 1, stderr: "ERROR unit \"apple/2\" not found\n"}]}
