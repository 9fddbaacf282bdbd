cluster --insecure
run 'ringraft status --target'
run 'ringraft upgrade --target'
run 'ringraft upgrade --to'
