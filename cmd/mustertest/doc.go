// Package mustertest runs a Muster cluster inside a Go test.
//
//	func TestWorker(t *testing.T) {
//		cluster := mustertest.Start(t, mustertest.Config{Servers: 3})
//		me, err := cluster.Client().Join(t.Context(), client.MemberConfig{World: "train"})
//		...
//		killed := cluster.KillLeader(t)
//		...
//		cluster.Restart(t, killed)
//	}
//
// The servers run the same code as "muster server", but keep their data in memory, so the package
// does not need a binary and does not leave files behind. They listen on free ports of 127.0.0.1,
// and use TLS with a secret of their own. Clusters are independent of each other, so tests can run
// in parallel. The servers write their logs with t.Log, and stop when the test finishes.
//
// The cluster does not include a host, so a world with a program stays Pending until the test adds
// one. It uses real sockets and real time, and does not work inside a testing/synctest bubble.
//
// Unlike the other packages below cmd, this package is covered by the compatibility promise.
package mustertest
