cluster --insecure
empty_node 10.0.9.1
run 'ringraft backup'
run 'ringraft restore --from monday --check'
run 'ringraft restore --from monday --target'
has_keys 10.0.9.1 1000
run 'ringraft backup'
run gzip
