// Package inspect has the commands that look into worlds: their state (ps, view, explain), events
// (watch) and output (logs). jobs lists jobs. exec runs a command beside a rank, and forward and
// ssh-proxy connect to an SSH server there.
package inspect
