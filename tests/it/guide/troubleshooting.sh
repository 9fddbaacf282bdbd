empty_node 127.0.0.1
redis-cli -p 6101 set key value
ringraft snapshot take --wait 2m
redis-cli -p 6101 -r 200 incr counter >/dev/null
stop 127.0.0.1
mv node127.0.0.1 /var/lib/ringraft
for _ in 1 2 3; do run 'ringraft log'; run 'ringraft snapshot'; done

restores() { empty_node 10.0.9.1; run "$1"; has_keys 10.0.9.1 1000; }
export RINGRAFT_INSECURE=true
cluster --reclaim-after 1h
ringraft snapshot take --target 10.0.0.3:6101 --wait 2m
stop 3
ringraft member remove 2 --force --target 10.0.0.1:6101
run 'ringraft member remove 2 --cancel'

find node3 -name '*.log' -delete
restores 'ringraft restore --from node3'
run 'ringraft member remove 3'
RINGRAFT_PEER_LISTEN=10.0.0.3:7101 RINGRAFT_SHARDS=1 start 'ringraft serve --join'
await has_keys 10.0.0.3 1000

run 'ringraft backup --target'
restores 'ringraft restore --from keys'
run 'ringraft backup --partial'
stop 1
stop 2
restores 'ringraft restore --from node1 --from'
start 'ringraft dev' >dev.out
dev=$!
await grep Ctrl-C dev.out
[[ $(redis-cli -p "$(sed -n 's/^node 1  *127.*://p' dev.out)" dbsize) == 1000 ]]
end $dev

for id in 1 2; do node $id --reclaim-after 1h; done
ringraft status --target 10.0.0.1:6101 --wait 2m >/dev/null
redis-cli -h 10.0.0.1 -p 6101 flushall
redis-cli -h 10.0.0.1 -p 6101 blpop none 4
stop 1
restores 'ringraft restore --from node1 --before'
