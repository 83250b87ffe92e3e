// Package e2e has no code. Below it are the tests of the whole system: sim runs clusters in virtual
// time, and process runs the real binary. Only tests import them.
package e2e
