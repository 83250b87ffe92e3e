// Package admin has the commands that operate a cluster as its client: for its servers, settings,
// saved state, hosts, teams, queue and access. Package serve starts the servers and agents.
package admin
