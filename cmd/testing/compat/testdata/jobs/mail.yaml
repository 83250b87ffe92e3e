name: mailed
command: sleep 1
cwd: /data
mail-type: END,FAIL
mail-user: ann@example.org
