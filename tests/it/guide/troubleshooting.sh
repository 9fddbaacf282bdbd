empty_node 127.0.0.1
redis-cli -p 6101 set key value
ringraft snapshot take --wait 2m
redis-cli -p 6101 -r 200 incr counter >/dev/null
stop 127.0.0.1
mv node127.0.0.1 /var/lib/ringraft
for _ in 1 2 3; do run 'ringraft log'; run 'ringraft snapshot'; done
