array: 0-99%4
max-failed: 5
after: sweep-7
command: solve
export: NONE
cwd: /data
