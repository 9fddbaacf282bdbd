cluster --insecure
empty_node 10.0.9.1
run 'ringraft backup'
run 'ringraft restore --from monday --check'
run 'ringraft restore --from monday --target'
has_keys 10.0.9.1 1000
run 'ringraft backup'
run gzip

stop 1
mv node1 /var/lib/ringraft
empty_node 10.0.9.1
run 'ringraft log ls'
run 'ringraft restore --from /var/lib/ringraft'
has_keys 10.0.9.1 1000
