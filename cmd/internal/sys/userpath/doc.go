// Package userpath is the only way in which an agent or a keeper touches a path that a user has
// named or can replace: a program, an entry of PATH, a working directory, a progress, error or log
// file.
//
// Such a path is followed with the ids of its user. So root shows no user a file that they cannot
// read, and reaches homes on NFS servers that squash root.
//
// It may also lead into a dead mount, where a call never returns and may even outlast SIGKILL. That
// divides the package in two:
//
//   - FS and Follow may hang. Only keepers use them, which serve one run each, and hold no lock
//     meanwhile. A Trace names the path for which they wait.
//   - OpenBelow, Peek, Put, Probe and Remove stay in one directory. They follow no link and enter
//     no mount, so the agent may call them.
//
// cmd/testing/lint lists all other accesses to files in those packages.
package userpath
