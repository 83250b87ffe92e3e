// Package client is the Go SDK for Muster. Programs use it to join a world, to run the ranks of a
// world as a host, and to operate a cluster.
//
// [New] returns a [Client], which finds the leader and follows it through failovers. A process
// usually needs only one. In a program that Muster has started, an empty [Config] and an empty
// [MemberConfig] are enough, because the SDK reads the rest from environment variables.
//
// # Members
//
// A world is a named group of processes, each of which has a rank. [Client.Join] makes the calling
// program a [Member] that holds one rank:
//
//	muster, err := client.New(client.Config{Servers: []string{"127.0.0.1:7380"}})
//	if err != nil {
//		return err
//	}
//	defer muster.Close()
//	me, err := muster.Join(ctx, client.MemberConfig{World: "train", Rank: 1})
//	if err != nil {
//		return err
//	}
//	<-me.Done() // the member was asked to stop, or its world has ended
//	return me.Err()
//
// The member sends heartbeats in the background. If the cluster receives none for the duration of
// the lease, the member expires. If its process is still running, it then joins again as a new
// incarnation of the same rank. End a member with [Member.Complete], [Member.Fail] or
// [Member.Leave]. To clean up when the cluster stops the member, set the Handler of its
// MemberConfig.
//
// # Actors and messages
//
// An actor is a named message handler within a member, with an address such as "train[1].loader".
// Register actors in MemberConfig.Actors or with [Member.Handle], and send small messages to them
// with [Member.Post]. For bulk data, connect directly to the address from [Member.Resolve].
//
// [Member.ReportFailure] marks an actor as failed, which makes its world Unhealthy.
// [Member.ReportRecovery] clears that mark.
//
// # Hosts
//
// A host is a member that runs ranks for the cluster. Most clusters use only "muster host". To run
// ranks in your own way, for example as goroutines, join with a [HostHandler] in MemberConfig.Host.
//
// A world without a program gets only the hosts that name it in the Worlds of MemberConfig.Offer.
// Other hosts stay idle, and the world stays Starting.
//
// # Operating a cluster
//
// [Client.Cluster] returns the API that the command line uses. For example, [Cluster.UpsertWorld]
// creates a world, [Cluster.WaitWorld] waits for it, [Cluster.Explain] explains its status, and
// [Cluster.Stop] stops it. [Cluster.Watch] streams events, and [RanksOf] decodes their ranks.
// [Cluster.SaveState] and [Cluster.RestoreState] back up and restore the cluster's state.
//
// # Retries and errors
//
// A call is retried with the same request id until a server answers or its context ends, so give
// each context a deadline. A failed call returns an [*Error]. [RefusalOf] returns the reason that
// the server gave, and [OutcomeUnknown] reports whether the request may have been applied anyway.
//
// The servers must run v1.6.0 or later, with its rules activated. With an older cluster, calls fail
// with REASON_UNSUPPORTED and a message that says what to upgrade, and members keep retrying. Only
// logins, the status, backups, and changes of the servers or their leader work with every release.
//
// Everything exported is safe for concurrent use unless its comment says otherwise.
//
// # Testing
//
// Package [muster/cmd/mustertest] starts a real cluster inside a test. For a complete example, see
// deploy/docs/guides/actors.md.
//
// # Files
//
// This section is for contributors. The names of the files that implement a host begin with "host".
//
// For users of the SDK:
//
//	cluster.go, wait.go, watch.go    worlds, hosts and nodes; waits and events
//	jobs.go, any_job.go              jobs, tasks and replicas
//	scheduler.go                     the queue, teams, priorities and time limits
//	output.go                        logs and stacks of programs
//	exec.go, exec_resume.go          the caller's end of a command beside a rank
//	access.go, statefile.go          identities and secrets; saves and restores
//	environment.go, ulimits.go       what a job inherits from its submitter
//	post.go, postbox.go, inbox.go    messages between members
//	actors.go                        failures and recoveries of actors
//	resolve.go                       the addresses of other members
//	stop.go                          how a member stops its program
//	progress_file.go, parked.go      a program's steps, phases and standby
//
// For hosts:
//
//	host.go, host_rank.go            the handler, its orders, and the runs of ranks
//	host_session.go                  what only a host sends and receives
//	host_lease.go, host_stops.go     orders after the lease; stops during a start
//	host_strays.go                   runs in a place that the host has lost
//	host_survivors.go                processes that SIGKILL has not ended
//	host_fitness.go, host_gpus.go    checks, unwell hosts, and news of GPUs
//	host_output.go                   output and stacks for the leader
//	host_progress.go                 the progress of ranks for the leader
//	host_notices.go, host_pmi.go     notices for programs; the keys of MPI
//	host_ulimits.go                  limits that the host cannot grant
//	host_exec*.go                    the host's end of a command beside a rank
//
// For both, since a host is a member too:
//
//	client.go, errors.go             the Client, its Config, and errors
//	identity.go, login.go            credentials and TLS
//	unix_login.go                    the tokens that the machine's agent provides
//	servers.go, discover.go          the known servers and their connections
//	standby.go                       connections that are kept for the next leader
//	leader.go, successor.go          the search for the leader
//	call.go, delay.go                retries of calls, and their pauses
//	version.go, text.go              checks before a request is sent
//	version_refusal.go               what a cluster with older rules needs
//	archive.go, transfer.go          uploads and downloads
//	exec_stream.go                   the stream of a command that can resume
//	join.go, member.go               how a member joins, joins again and leaves
//	session.go                       the stream between a member and the leader
//	receive.go, report.go            what a session receives and sends
//	reconnect.go                     timeouts and pauses in a large fleet
//	lease.go, suspend.go             the lease and its clock
package client
