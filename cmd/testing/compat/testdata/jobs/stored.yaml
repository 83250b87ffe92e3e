name: stored
export: NONE
cwd: ~/
array: 0-1
requeue: true
store-script: true
command: [sh, stored.sh]
