// Package fsm is the replicated state machine: the state of a cluster, and every rule that changes
// it.
//
// Each node has a State. The leader writes commands to the Raft log in entries, and every node
// calls State.Apply with each entry, in order. Apply returns one Outcome per command: the answer to
// a request, or a refusal with a reason. Equal logs lead to equal states, on any machine and
// however often a state was saved and loaded. So the package has no clock, randomness, I/O,
// goroutine, lock or logger, and no output depends on the order of a map. Time and random ids
// arrive with the entries.
//
// # What the state contains
//
// A world is a named group of processes with ranks. A process joins it as a member, or a host runs
// the process. A host is an agent on a machine, and a member of the pool. Each rank and each name
// of a host is a seat with one holder at a time, and each new holder gets a new incarnation.
// Members report regularly. A member that is silent for longer than its lease expires, and is then
// lost. The ranks of a host live by its lease.
//
// A place is the ranks of a world that run on one host together. A world waits until there are
// hosts for all its places, and starts then. The state does not choose them. The leader's scheduler
// (system/scheduler) proposes Place, Preempt and Postpone, and the rules check that each is safe:
// no room is given twice, and no team exceeds its limits. Preferences belong to the scheduler.
//
// A job is a record above ordinary worlds. It creates one for each replica of its roles, or for
// each task of an array when that is next. It stops them, and keeps how each has ended.
//
// Numbers identify whatever happens: incarnations, orders, stop operations, events. The state draws
// them from one counter, so a greater number is always later. The cluster clock is the latest time
// that a leader has written to an entry. It never goes back.
//
// # Words
//
//	generation  tells worlds or jobs of the same name apart
//	order       asks a host to start or stop a rank, or a member to stop; it is sent until accepted
//	verdict     tells a member or a host that an incarnation or a run no longer counts
//	run         one process of a rank on a host; the number of its spawn order names it
//	begun       a member has a health; a hosted rank has none until it starts (with `ready: join`,
//	            until it joins), is lost or ends
//	exit code   as a shell reports it: a program that signal n has ended has 128 + n (exitCode)
//	attempt     one try of a whole world; each restart begins the next
//	episode     the stop of ranks after a failure; the next attempt or the world's end follows
//	target      a member that a stop operation is to stop; the operation waits while it is open
//	trouble     a failure or interruption of a world, with the failures that follow from it; it
//	            has one first cause, and may spread to the other worlds of a job
//	loss        of a member or host: it has expired. In a job: the end of a world that leaves its
//	            role with too few replicas; a world that restarts by itself is no loss
//	predecessor a run that the state has given up, and that may still execute
//	cause       the event that began a trouble, with its fault
//	fault       the party that a cause blames, such as a host; FAULT_UNSPECIFIED is the program
//	restarted   a world has a restart policy, or its role restarts the job, whether or not any
//	            restart has happened or is left (isRestarted)
//	incident    a failure of a GPU under a program; several of them put the blame on the program
//	room        an amount of slots, GPUs, processors and memory
//	allocation  the room that a world or a team has
//	deferred    a world that may not ask for hosts: for a hold, a begin time, or its array's limit
//	claim       room that is kept for a waiting world, such as while its victims end
//	gang        worlds that get their hosts together or not at all
//	cordoned    a host that gets no new places; a drained host also loses its present ones
//	unfit       a host that has failed its --check; it is cordoned
//	unwell      a host that reports that it cannot start programs; it gets no places meanwhile
//	late        a host that has just started, and still lacks the user or a directory of a world
//	touch       to note that a world or a job has changed during a command
//	settle      to derive its status and its next step, when the command is over
//	gate        the name of a behaviour that applies only from some version of the rules on
//
// # Layers
//
// The name of a file begins with its layer:
//
//	store_  Records, tables, indexes and files. Only the store feeds the digest, by which replicas
//	        are compared. A change must keep the digest and the files as they are.
//	rules_  All that Apply reaches. A change needs a gate, also a change of a text.
//	view_   All that only callers read. A view stores nothing, so it needs no gate.
//
// Rules and views use the store, and views may call rules. Apply reaches no view. TestLayers in
// cmd/testing/lint holds that, and that only the store feeds the digest.
//
// # Chapters
//
// Each file is a chapter on one subject, and opens with its model. Start at rules_log_apply.go,
// which lists the function of each command. Then read rules_world_status.go, rules_world_stop.go
// and rules_failure_restart.go. The scripts in testdata show the rules at work.
//
// Entries, time and events (rules_log_):
//
//	rules_log_apply.go            entries and commands; terms, nodes, the system's phase
//	rules_log_requests.go         no request is applied twice; refusals
//	rules_log_versions.go         the gates, and what the rules did before each
//	rules_log_settings.go         the settings, their ranges, and how they change
//	rules_log_timers.go           deadlines, the grace, and how the leader learns them
//	rules_log_world_timers.go     the table of the timers of a world
//	rules_log_events.go           how events are emitted, and shared by ranks
//	rules_log_notify.go           receivers of events, and what they have confirmed
//	rules_log_mail.go             the occasions for mail, and the outboxes of jobs
//	rules_log_texts.go            words in stored texts: names, lists, amounts, exits
//	rules_log_texts_waiting.go    the stored text on why a world lacks hosts
//	rules_log_texts_words.go      "job" and "rank" in texts that older rules word otherwise
//	rules_log_details.go          the codes beside refusals, conditions and causes
//	rules_log_stored_texts.go     facts that older rules and agents have told only in words
//	rules_log_wording.go          how refusals and reasons are reworded
//	rules_log_restore.go          how a file replaces the state of a running cluster
//	rules_log_restore_numbers.go  the gap in the numbers of jobs after a restore
//	rules_log_restore_ends.go     jobs that have ended since the backup stay ended
//	rules_log_restore_holds.go    jobs that may have run since the backup are held
//	rules_log_restore_runs.go     the wait for runs that the backup lacks
//
// Worlds (rules_world_):
//
//	rules_world_spec.go           which specs of worlds are valid
//	rules_world_create.go         how worlds are created, labelled and run again
//	rules_world_naming.go         numbered names, and short names
//	rules_world_status.go         touch and settle; the status of a world; evictions
//	rules_world_end.go            how worlds end, and when they are forgotten
//	rules_world_forget.go         which record goes when too many have ended
//	rules_world_options.go        the master's address, MPI, log files and ulimits
//	rules_world_images.go         one image for life; registries that fail
//	rules_world_phases.go         the phases of a run, and the rules that read them
//	rules_world_waits.go          a rank that waits has not started
//	rules_world_master_wait.go    with a fixed port, places wait for the master
//	rules_world_image_wait.go     ranks wait until all hosts have their image
//	rules_world_stop.go           stop operations: their targets, orders and end
//	rules_world_stop_deadline.go  how long a stop may take: grace, deadline, max-grace
//	rules_world_time_limit.go     time limits, warnings, requeues and idle hosts
//	rules_world_elastic.go        how elastic worlds shrink and grow
//	rules_world_growth_image.go   new hosts pull the image before a world grows
//	rules_world_account.go        the account of a world's time, and its GPU hours
//	rules_world_account_steps.go  how steps and saves enter that account
//	rules_world_account_sums.go   the parts of accounts, and sums that cannot overflow
//	rules_world_exec.go           commands beside ranks: rights, checks and events
//
// Members and runs (rules_member_):
//
//	rules_member_join.go         which member gets a seat, and how it leaves
//	rules_member_strangers.go    hosts with the ranks of another cluster must wait
//	rules_member_reports.go      reports, hellos and answers, and their verdicts
//	rules_member_expiry.go       members that are lost; the mass-expiry brake
//	rules_member_pause.go        when the runs of a silent host are paused; the safety argument
//	rules_member_predecessors.go runs that were given up, and the successors that wait for them
//	rules_member_orders.go       spawn orders; all orders until they are accepted
//	rules_member_runs.go         how the run of a hosted rank starts and ends
//	rules_member_progress.go     steps of programs; which rank has stalled first
//	rules_member_collectives.go  the stuck and the slow rank of a watched world
//
// Failures (rules_failure_):
//
//	rules_failure_blame.go            whose fault a failure was; corrections and refunds
//	rules_failure_blame_jobs.go       which trouble of a job came first, and which role pays
//	rules_failure_blame_gpus.go       the fault of a GPU that arrives after the crash
//	rules_failure_fault.go            who answers for a cause, and which counters count it
//	rules_failure_restart.go          episodes, the restart policy, pauses, the next attempt
//	rules_failure_restart_request.go  restarts on request, and updates of the program
//	rules_failure_restart_events.go   the scope and the cause in the event of a restart
//	rules_failure_resume.go           the restart that a program asks for after a checkpoint
//	rules_failure_self_cancel.go      a batch job that cancels itself
//	rules_failure_requeue.go          requeues on request; fresh time after an interruption
//	rules_failure_restart_hosts.go    leaving a host: unfit, unwell, missing user or path
//	rules_failure_late_hosts.go       a machine that has just started lacks a user or directory
//	rules_failure_bad_hosts.go        hosts that keep failing: cordons, suspects of arrays
//	rules_failure_gpus.go             which GPUs are in service: inventory, news, cordons
//	rules_failure_gpu_faults.go       what the fault of a GPU means for the GPU and its worlds
//	rules_failure_gpu_wait.go         a last crash waits for the Xid that may excuse it
//	rules_failure_gpu_classes.go      which faults are fatal; the catalogue of Xids
//	rules_failure_gpu_incidents.go    when a program has provoked the faults of its GPUs
//	rules_failure_gpu_driver.go       advice of drivers; hosts whose GPUs are all closed
//	rules_failure_gpu_memory.go       verdicts on GPUs outlast a restore
//	rules_failure_gpu_inventory.go    no rank starts before its host has reported its GPUs
//	rules_failure_gpu_count.go        hosts that return with fewer GPUs
//
// The pool (rules_pool_):
//
//	rules_pool_hosts.go              how hosts join, change their offer, and leave
//	rules_pool_absent_hosts.go       how long a host that has left or is lost is remembered
//	rules_pool_drain.go              cordons, drains and planned drains
//	rules_pool_drain_reasons.go      the reasons that a closed host keeps
//	rules_pool_moves.go              when a world leaves a host before its planned drain
//	rules_pool_backfill.go           short worlds start on a host before its planned drain
//	rules_pool_room.go               what hosts offer, what worlds demand, and what fits
//	rules_pool_host_choice.go        whole hosts, and hosts that a world names or avoids
//	rules_pool_places.go             how ranks form places, which get and lose hosts
//	rules_pool_placement.go          how the scheduler's plans are checked; gangs
//	rules_pool_gpu_groups.go         a place gets GPUs that are close to each other
//	rules_pool_gpu_regroup.go        so do all places of a job, and places that came early
//	rules_pool_preemption.go         victims, claims, saves, loans; jobs that give way
//	rules_pool_priority.go           changing the priority of a world or job
//	rules_pool_deferral.go           holds and begin times: which worlds may ask for hosts
//	rules_pool_deferral_request.go   the requests that hold, release or delay a job
//	rules_pool_teams.go              the limits of teams on room and time
//	rules_pool_user_allowances.go    more GPUs or priority for one user, until a date
//	rules_pool_default_resources.go  the defaults of teams for CPUs and memory
//	rules_pool_node_rates.go         how `again` renews those defaults for a batch job
//	rules_pool_usage.go              how worlds are charged; the measured usage of a run
//	rules_pool_gpu_idle.go           the event and the stop for idle GPUs
//	rules_pool_version1.go           placement under version 1; its results must not change
//
// Jobs (rules_job_):
//
//	rules_job_spec.go          valid specs of jobs; the names of their worlds
//	rules_job_submit.go        the submission of a job: its names, room and rights
//	rules_job_terms.go         the defaults that a job keeps; what again repeats
//	rules_job_start.go         how roles are admitted, get worlds and await others
//	rules_job_turn.go          the one turn that an array has in the queue
//	rules_job_throttle.go      which tasks have worlds, and how many run at once
//	rules_job_settle.go        what a job does when a replica or task ends
//	rules_job_restart.go       whether and how a job restarts after a loss
//	rules_job_change.go        stop, scale, retry, repeat, delete; withdrawn tasks
//	rules_job_update.go        a job with one world keeps the changes to that world
//	rules_job_time_limit.go    the time limit of jobs and tasks without a world
//	rules_job_end.go           how jobs end, and the jobs that wait for an end
//	rules_job_after_start.go   jobs that wait for the start of another
//	rules_job_namesakes.go     jobs that wait for earlier jobs of the same title
//	rules_job_history.go       totals, summaries, and what the history keeps
//	rules_job_bills.go         what a job was granted, and the times of its attempts
//	rules_job_batch_record.go  the name, account and resources that sacct shows
//	rules_job_latest_run.go    a job's times and hosts since its last requeue
//
// Access (rules_access_):
//
//	rules_access_rights.go             callers, roles, teams and the owners of worlds
//	rules_access_authorize.go          the rights that each request needs; proofs of members
//	rules_access_identities.go         invitations, logins, Unix users and revocations
//	rules_access_revoked_jobs.go       a revocation holds the jobs of its identity
//	rules_access_credential_expiry.go  lifetimes of credentials; sessions of browsers
//	rules_access_unix_logins.go        group rules; the users for whom hosts vouch
//	rules_access_unix_bars.go          an ended identity bars its Unix user
//	rules_access_secrets.go            the secret, encrypted variables, private worlds
//	rules_access_personal.go           who may read the output and the program of a job
//	rules_access_wording.go            where stored sentences quote a program
//	rules_access_accounts.go           the user IDs of owners without a Unix user
//	rules_access_private_labels.go     the labels that a private world hides
//	rules_access_environment_space.go  the bound on stored scripts and environments
//	rules_access_table_shares.go       the share of each team in the state's tables
//	rules_access_uploads.go            uploaded archives: rights, space and lifetime
//
// The tables of the store:
//
//	store_state.go              the State and its tables; numbers and nodes
//	store_worlds.go             living and ended worlds, and their environments
//	store_members.go            records and tables of members; pending orders
//	store_outcomes.go           the packed outcomes of the ranks of ended worlds
//	store_stops.go              stop operations and their targets
//	store_hosts.go              the pool: hosts, places, room and waiting worlds
//	store_jobs.go               jobs, roles, outcomes, footprints and dependents
//	store_deferrals.go          the indexes of deferred worlds and begin times
//	store_history.go            the records of forgotten jobs, and their indexes
//	store_teams.go              the limits, allocations and usage of teams
//	store_access.go             identities and browsers
//	store_unix_logins.go        group rules and bars
//	store_uploads.go            the records of archives
//	store_events.go             the rings of events; backlogs of forgotten worlds
//	store_requests.go           remembered answers
//	store_tables.go             columns, rank tables and shared strings of members
//	store_sorted.go             the only walks over maps
//
// The digest and the files of the store:
//
//	store_digest.go             the hash by which replicas are compared
//	store_file.go               the format of state files and of chunks
//	store_wire.go               the encoding of members, written by hand
//	store_snapshot.go           how a state is frozen and written; aids for migration
//	store_outline.go            the records from which a forecast begins
//	store_load.go               how records and chunks become a state
//	store_restorable.go         which files can be restored; the size limit
//	store_bounds.go             the bounds of each field of each record
//	store_check.go              the invariants of a state, checked in steps
//
// Views:
//
//	view_status.go              short reads: totals, seats, deadlines, settings
//	view_steps.go               long reads, which release the lock between steps
//	view_worlds.go              pages of worlds and their members
//	view_ranks.go               rolls of ranks, supervision, stop targets, stragglers
//	view_hosts.go               listings of hosts, and where ranks run
//	view_bad_hosts.go           the hosts that an array avoids
//	view_jobs.go                jobs, tasks, addresses; what a name or number means
//	view_job_list.go            the listing of all jobs, collected in short steps
//	view_explain.go             explain: missing ranks, orders and next actions
//	view_explain_notes.go       the notes of explain
//	view_trouble.go             why a job needs its owner
//	view_deferrals.go           holds and begin times, for callers and the leader
//	view_drains.go              which worlds lose their work by a planned drain
//	view_images.go              the hosts that pull an image; notes on images
//	view_events.go              watches, histories of worlds, notices for receivers
//	view_mail.go                the mail that the leader sends next
//	view_collectives.go         watched worlds, and slow hosts
//	view_usage.go               the usage of teams, and the survey of GPU samples
//	view_output.go              which host has a run's output; when logs may go
//	view_access.go              reads of credentials, ciphertexts and uploads
//	view_unix_logins.go         the tokens of Unix logins; lists of rules and bars
//	view_reader.go              how an answer is adapted to its caller
//	view_private.go             how answers conceal private worlds
//	view_personal.go            how answers conceal personal jobs, and mask credentials
//	view_variables.go           which variables of a program are stored encrypted
//	view_visibility.go          what a team sees of the jobs of other teams
//	view_pool.go                what the leader's scheduler and queue read
//	view_queue.go               who has the GPUs, and the jobs that wait outside the queue
//	view_length.go              how long a world may keep its hosts
//	view_rehearsal.go           a private state that runs ahead, for a forecast
//	view_run_times.go           how long similar jobs have run
//	view_orders.go              the orders and notices that the leader delivers
//	view_pause.go               the pause in an order, and in explain
//	view_leases.go              the jobs that need their callers
//	view_exec.go                what the leader reads to relay exec and PMI
//
// # Concurrency
//
// A State is not safe for concurrent use: its owner has a lock. Records that it returns are
// replaced, never changed, so callers may keep them and read them without the lock. Apply waits for
// readers, so each read is short: it returns a bounded page, and the caller asks for the next one.
//
// # How to add a command
//
//  1. Add its message to Command in entry.proto, and its answer to Outcome. Say there why a retry
//     is harmless.
//  2. Add a row to State.permit and a case to State.applyCommand, and write the rule in the file
//     of its subject. Check first, refuse with a Reason, and write last.
//  3. Write only through the functions put…, update…, replace… and drop…, which keep indexes,
//     counts and the digest up to date. They also note which worlds have changed. When the command
//     is over, those get their status or end. Call settle before you return a status or the
//     state's number.
//  4. Store a new fact in a record of snapshot.proto. Write it in store_snapshot.go, read it in
//     store_load.go, bound it in store_bounds.go and check it in store_check.go. Facts about
//     members are fields of record (store_members.go, store_wire.go).
//  5. Let the generator in generate_test.go draw the command, and test it in a script in testdata.
//
// # How to add a timer
//
// The state only computes deadlines. The leader watches them, and proposes a Due command when one
// has passed. Apply checks the deadline again, and then acts. For a timer of a world:
//
//  1. Add a TimerKind, and a list of generations to Due in entry.proto. If the timer counts from a
//     new time, add that to WorldRecord and bound it in store_bounds.go.
//  2. Add a row at the end of worldTimers in rules_log_world_timers.go. It has the deadline, the
//     action, the explanation, the shift at a restore, and the effect of the mass-expiry brake.
//  3. Call State.armTimer in each rule that sets the deadline or makes it earlier. The leader finds
//     a later deadline by itself.
//  4. Let the generator reach the timer. TestHistories then finds a missing call of armTimer, and
//     the tests named TestWorldTimers find a missing row, column or shift.
//
// A new timer changes the rules, so it has no deadline before its gate applies.
//
// # How to change a rule
//
// Nodes replay old entries, and nodes of different versions run together. So once a rule was
// released, it must keep its effect on the entries that follow it. A changed rule gets a gate of
// the open version in rules_log_versions.go, and applies only if State.follows that gate. The state
// moves to a version when all voters know it. Texts that are stored (reasons, causes, events,
// answers) are part of the rules. TestGolden fails if a rule changes without a gate.
//
// A gate is never deleted, since a data directory of any release may have entries that need its old
// path. "make check-gates" demands a golden log for both paths of each released gate.
// golden_old_paths_test.go says how the last release records the logs of the old paths.
package fsm
