// Package rig measures what processes use and prints the figures, for the programs and tests of
// contributors. It does not depend on Muster's API, so the benchmarks of etcd use it, too.
package rig
