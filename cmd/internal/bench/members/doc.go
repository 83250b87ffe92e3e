// Package members loads a cluster with members that have no program behind them. They join, report
// and leave through the published API, many of them over one connection or session.
//
// It starts no process. It creates worlds in the cluster that it is given, which may be a user's,
// and touches no other worlds.
package members
