// Package inspect has the commands that look into worlds: their state (ps, view, explain), events
// (watch) and output (logs). exec runs a command beside a rank.
package inspect
