leave 'ringraft demo' # a stage of `.ci/run`

start 'ringraft dev'
await ringraft status --check
end $!

openssl rand -hex 32 >secret
cluster --insecure --secret-file secret --groups 8
ringraft balance off --target 10.0.0.1:6101
# All nodes share one machine, so the route to a member does not tell the new node's address.
RINGRAFT_INSECURE=true RINGRAFT_PEER_LISTEN=10.0.0.4:7101 start 'ringraft serve --join'
await ringraft status --check --target 10.0.0.4:6101
for words in status 'member ls' 'group ls' 'balance status'; do run "ringraft $words"; done

ringraft serve --join 10.0.0.1:7101 --data node5 --client 10.0.0.5:6101 --peer-listen 10.0.0.5:7101 --secret-file secret \
    --zone b --shards 1 --log warn --insecure &
has_reported() { [[ $(ringraft balance status --target 10.0.0.1:6101) == *'│ 5 '* ]]; }
await has_reported
run 'ringraft group move'
run 'ringraft member remove'
has_keys 10.0.0.5 1000
