# After a restart the agent takes the peer relation for any other: it is not last, and it breaks.
relation 0 ring peer
relation 3 feed reader
member 0 ledger/0 1
run
    deploy charm
    install
    ring-relation-created
    feed-relation-created
    leader-settings-changed
    config-changed
    start
    ring-relation-joined ledger/0
    ring-relation-changed ledger/0
restart
run
life dying
run
    ring-relation-departed ledger/0 (ledger/1 leaves)
    ring-relation-broken
    feed-relation-broken
    stop
    remove
    dead
