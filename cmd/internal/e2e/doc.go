// Package e2e has no code. Below it are the tests of the whole system: sim runs clusters in virtual
// time, process runs the real binary, and systemd installs it. Only tests import them.
package e2e
