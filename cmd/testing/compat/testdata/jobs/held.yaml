name: later
hold: true
begin: 2099-03-01T08:00:00Z
after-start: server
cwd: /data
command: [./client]
