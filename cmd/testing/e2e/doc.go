// Package e2e has no code. Below it are the tests of the whole system:
//
//	inprocess   one case at a time, with three servers in virtual time
//	simulation  servers, agents and users under seeded faults, in virtual time
//	process     the real binary
//	workload    the users and the checks that simulation and process share
//	systemd     an installation in a virtual machine
//	browser     the console in Chromium
package e2e
