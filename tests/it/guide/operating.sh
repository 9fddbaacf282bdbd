openssl rand -hex 32 >secret
openssl rand -hex 16 >password
export RINGRAFT_PASSWORD_FILE=password
cluster --secret-file secret

run 'ringraft status --may-stop 2'
stop 2
node 2 --secret-file secret
run 'ringraft status --wait'

start 'ringraft serve --node 4'
run 'ringraft member add'
run 'ringraft member ls'
run 'ringraft status --target'
run 'ringraft member remove'
run 'ringraft transfer'
