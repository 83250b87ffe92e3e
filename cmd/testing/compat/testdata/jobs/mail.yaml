name: mailed
command: sleep 1
mail-type: END,FAIL
mail-user: ann@example.org
