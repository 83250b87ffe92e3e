// Package flood times one person's writes while a script floods the leader. It knows nothing of
// Muster, so the benchmark of etcd uses it, too.
//
// The leader has one processor to itself. All else shares the others, where the flood is a process
// with the lowest priority. So the figures show what the leader does, and not the machine.
package flood
