package fsm

import musterv1 "muster/proto/muster/v1"

// Nodes replay old entries, and nodes of different releases run together. So a released rule never
// changes. A new behaviour gets a gate instead: a constant whose value is the version of the rules
// that introduced the behaviour. The code keeps both paths, and State.follows chooses between them.
//
// The state moves to a newer version at the start of a term, once all voters know that version
// (applyTermStart). It never moves back. A job keeps the version under which it was created, and
// job.follows decides the gates that must not change in the middle of a job.
//
// Only this file names a version. All other code names a gate. A new gate belongs to the open
// version, and its comment says what the rules did before it. "How to change a rule" in doc.go has
// the rest.
//
// The golden logs in testdata/golden fix the results of each released version. The scripts
// upgrade_*.txt show clusters that move to the next one.

// MachineVersion is the newest version of the rules that this binary knows.
const MachineVersion = version8

const (
	version2 = 2
	version3 = 3
	version4 = 4
	version5 = 5
	version6 = 6
	version7 = 7
	version8 = 8
)

// follows reports whether the behaviour of a gate applies.
func (s *State) follows(gate uint32) bool { return s.core.MachineVersion >= gate }

// follows reports whether the behaviour of a gate applied when j was created. It works only for
// gates of version 3 or later, since older jobs have not stored their version.
func (j *job) follows(gate uint32) bool { return j.rec.Rules >= gate }

// wasSubmittedUnder reports whether the behaviour of a gate applied when a world or its job was
// submitted. It works only for gates of version 8 or later.
func wasSubmittedUnder(rec *musterv1.WorldRecord, gate uint32) bool { return rec.Rules >= gate }

// noteOrigin stores in a new record what later rules must know about its submission.
func (s *State) noteOrigin(rec *musterv1.WorldRecord) {
	if s.follows(worldsKnowTheirOrigin) {
		rec.Rules, rec.FromNonAdmin = s.core.MachineVersion, !s.entry.rights.IsAdmin()
	}
}

// refuseVersion1 refuses a request that the rules of version 1 do not support.
func refuseVersion1() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_UNSUPPORTED,
		"this requires rules of version 2; see 'muster cluster upgrade-check'")
}

// refuseVersion2 refuses a request that the rules up to version 2 do not support.
func refuseVersion2() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_UNSUPPORTED,
		"this requires rules of version 3; see 'muster cluster upgrade-check'")
}

// refuseVersion5 refuses a request that the rules up to version 5 do not support.
func refuseVersion5() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_UNSUPPORTED,
		"this requires rules of version 6; see 'muster cluster upgrade-check'")
}

// Version 8 is open. Its gates go here.
const (
	// Before, a rank on a lost host was replaced while it ran, and after 30 s at the latest.
	runsArePaused = version8
)

// The gates of version 8 for the maintenance of hosts.
const (
	// Before, every drain stopped all worlds of its host.
	drainsWait = version8
	// Before, an open host was forgotten when it left, and a cordoned one after the retention.
	hostsAreRemembered = version8
	// Before, no request could remove a host.
	hostsMayBeRemoved = version8
)

// The gates of version 8 for recovery.
const (
	// Before, a restore undid the ends of jobs, and started the jobs of the backup without a hold.
	RestoresHoldJobs = version8
	// Before, a new cluster ended the ranks of an earlier one, and refused their passes for good.
	strangersKeepRanks = version8
)

// The gates of version 8 for safe defaults.
const (
	// Before, a world stored neither its version of the rules nor whether an administrator owned it.
	worldsKnowTheirOrigin = version8
	// Before, the eviction timeout stopped the healthy ranks of a world with --on-failure keep.
	keptRanksRunOn = version8
	// Before, programs could write anywhere in their image.
	imagesAreReadOnly = version8
	// Before, the waiting jobs of a revoked identity started as usual.
	revocationsHoldJobs = version8
	// Before, a team read the output and the programs of all its jobs that were not private.
	personalJobsAreClosed = version8
	// Before, all owners without a Unix user shared one account on each host.
	ownersHaveAccounts = version8
	// Before, the event of a deleted task or replica did not tell it from one that was forgotten.
	dropsNameDeletedParts = version8
	// Before, the variables of a program were stored as plain text.
	VariablesAreSealed = version8
)

// The gates of version 7.
const (
	// Before, no host could vouch for a Unix user, and a forgotten identity left no bar.
	hostsVouchForUsers = version7
	// Before, an invitation of a group without --uses was told to choose another name.
	groupsAskForUses = version7
	// Before, a rank never started if place 0 had completed, and its host then got a new agent.
	replacedMastersKeepPort = version7
	// Before, a missing user or directory failed a world even on a machine that had just started.
	hostsMayBeLate = version7
	// Before, nothing noted that a host had returned with fewer GPUs.
	missingGPUsAreNoted = version7
	// Before, a place started without the GPUs of its slots if those had appeared meanwhile.
	placesGetNewGPUs = version7
	// Before, a late fabric or a missing node had the text of a driver that needs a reboot.
	latePartsCloseHosts = version7
	// Before, each place got its GPUs by itself, and kept them if their positions came later.
	placesAreRegrouped = version7
	// Before, a job's record had what its first role asked for, and no time for each attempt.
	grantsAreRecorded = version7
	// Before, a job could get a GPU and the defaults of a CPU job, and again kept a batch job's.
	defaultsSuitEveryKind = version7
	// Before, there was no setting visibility.
	poolMayBeVisible = version7
	// Before, no user had an allowance, so only an administrator could set a priority above 0.
	usersHaveAllowances = version7
	// Before, a request cordoned, drained or opened only one host.
	hostListsAreAtomic = version7
	// Before, each drain or cordon replaced the reason for which its host was closed.
	cordonsKeepTheirReason = version7
	// Before, the event of a restart had neither its scope nor its cause.
	restartsSayTheirCause = version7
	// Before, an outbox did not record which recipients had got a mail.
	outboxesTrackRecipients = version7
	// Before, lost mail counted as events that a receiver had missed.
	lostMailHasOwnCount = version7
	// Before, a member reported only changes of its actors, which a restore could undo.
	membersReportActorState = version7
	// Before, the start timeout evicted a world whose ranks had all started, if one failed at once.
	startedWorldsHaveNoStartTimeout = version7
	// Before, again undid the updates of a world that had dependencies.
	againKeepsUpdates = version7
	// Before, a job had no hold and no begin time, and could not wait for the start of another.
	jobsMayBeDeferred = version7
	// Before, a lowered limit of an array did not apply to the waiting tasks that had worlds.
	arrayLimitsDeferTasks = version7
	// Before, only a world could get another time limit, and no job or task that had none yet.
	waitingJobsChangeLimits = version7
	// Before, there was no setting default-partition.
	partitionsHaveDefault = version7
)

// The gates of version 6, which is released and closed.
const (
	// Before, no world and no exec was bound to the lease of its caller.
	callersHoldLeases = version6
	// Before, an end that the caller of an allocation had caused was put down to a script or a host.
	callersAnswerForExits = version6
	// Before, summaries had no BatchRecord and no LatestRun, so the history knew a batch job only
	// by the labels that fitted into its record.
	jobsHaveBatchRecords = version6
	// Before, the worlds of a stop shared one deadline, so a further stop of one could cut them all.
	worldsHaveStopDeadlines = version6
	// Before, a place could leave a living host that might still run its ranks.
	placesAwaitTheirHost = version6
	// Before, no stop waited for a program that had joined and gone silent, so it could run twice.
	hostsStopSilentPrograms = version6
	// Before, all ranks of a world with a fixed port were ordered at once, and could run twice.
	fixedPortsAwaitMaster = version6
	// Before, a role without an image started while its peers pulled theirs.
	rolesAwaitPulls = version6
	// Before, an elastic world stopped in order to grow before its new hosts had its image.
	growthAwaitsImage = version6
	// Before, a world waited for ever if the hosts with its Unix user had room for its ranks, but not
	// for its places.
	missingUsersCountPlaces = version6
	// Before, the stop after a final failure counted as stuck, including the wait for an Xid.
	stopsEndStuckTime = version6
	// Before, downtime, a restore or a jump of the wall clock moved uncharged usage to other dates.
	usageKeepsItsDates = version6
	// Before, an update or a restart of a world that waited for hosts counted as a restart.
	waitingWorldsKeepAttempt = version6
	// Before, events and causes named the phase that the program of a private world had reported.
	privatePhasesAreNotQuoted = version6
	// Before, expired identities could fill the table, so that new ones were refused.
	endedIdentitiesGiveWay = version6
	// Before, texts gave long ages in hours, such as 9624h1m0s.
	longAgesAreInDays = version6
	// Before, only sentences told some facts, so the reason of a stop could decide a dependency.
	factsHaveCodes = version6
	// Before, teams had no defaults for CPUs and memory.
	teamsHaveDefaultResources = version6
	// Before, a place got the first free GPUs, and a report with their positions was ignored.
	gpusHaveGroups = version6
	// Before, backfill was ignored, so a host took no new place until its planned drain.
	drainsMayBackfill = version6
	// Before, no job had an outbox.
	jobsSendMail = version6
	// Before, recovered_actors was ignored, so a failed actor counted until the next incarnation.
	actorsMayRecover = version6
	// Before, a rank never started if rank 0 had ended and lost its host while that rank waited.
	goneMastersKeepAddress = version6
)

// The gates of version 5, which is released and closed.
const (
	// Before, a partial restart moved a starting rank off a closed host, which could still start it.
	closedHostsKeepStartingRanks = version5
	// Before, a rank that waited started on a closed host or a failed GPU, and a drain stopped it.
	waitingRanksMove = version5
	// Before, a rank used restarts, hung or finished late while its peers waited for a host.
	peersAwaitWaitingRanks = version5
	// Before, a rank that moved was sent to the fixed port of a silent master, and ran again later.
	movedPlacesAwaitMaster = version5
	// Before, an agent lost its cordon and its GPUs' faults if it took the name of another host.
	cordonsFollowAgents = version5
	// Before, the stop operation of each restart stayed in the state for ever.
	stopsOfRestartsFinish = version5

	// Before, only a stall got a verdict, and the cause of a later failure did not mention it.
	verdictsPrecedeTimeouts = version5

	// Before, a crash ended its world at once, so a late Xid could only correct the record.
	crashesAwaitXids = version5
	// Before, a refund returned the latest restart, even that of another rank.
	refundsMatchTheirCrash = version5
	// Before, a batch job that canceled itself had crashed, and could run again.
	batchJobsCancelThemselves = version5
	// Before, nothing bounded the sum of the stored scripts and environments.
	environmentsAreBounded = version5

	// A job that its owner runs again takes the request's logins for its images. Before, it kept the
	// logins of its submission.
	againRenewsLogins = version5

	// Before, an operator could add the private labels to a colleague's private world. The refusal of
	// another value quoted the present one.
	privateLabelsNeedOwner = version5

	// Before, the state did not note that a batch job could not write its output file.
	batchOutputErrorsAreNoted = version5

	// Before, a numbered name that skipped taken numbers had another number than its generation.
	namesHaveTheirGeneration = version5
	// Before, clients looked for a job with a short name, and then submitted.
	rulesGiveShortNames = version5
	// Before, a summary had neither the way of its failure, nor its obstacle, nor its submitter.
	summariesAreTyped = version5
	// Before, the failure of a private program did not say that it had run out of memory.
	lackOfMemoryIsPublic = version5
)

// The gates of version 4, which is released and closed.
const (
	// Before, a job restarted after the fault of a host only if a role asked for job restarts.
	jobsOutliveHosts = version4
	// Before, an edited file could start the timer of --finish-within in a world without that limit.
	finishNeedsLimit = version4
	// Before, the text on why a world waits treated the feature "image" like any other.
	waitsNameImages = version4
	// Before, no stall had a verdict, and no world a slow rank.
	collectivesAreWatched = version4

	// Before, the team with the most ended worlds or jobs lost its oldest, whoever owned that.
	ownersShareRecords = version4
	// Before, an array counted each failed task toward max_failed and against its host. A task or
	// replica kept only the exit code of its program.
	partsKeepTheirFault = version4
	// Before, a host could list one outage or one corrected failure several times.
	hostFailuresCountOnce = version4
	// Before, each world of a job got the defaults of the time at which it was created.
	jobsKeepTerms = version4
	// Before, again repeated the last priority and time limit, whoever had set those.
	againRepeatsSubmission = version4
	// Before, the events of execs displaced the other events of their world.
	execsKeepHistory = version4
	// Before, an update during a restart of some ranks left the other ranks with the old program.
	updatesReachSparedRanks = version4
	// Before, a second stop of everything cut each longer grace to the default of the cluster.
	repeatedStopKeepsGraces = version4
	// Before, the warning for a host that cannot store a progress file had advice for the program.
	progressBlamesHost = version4
	// Before, a world started its next attempt even if max-grace after its time limit was over.
	noAttemptBeyondLimit = version4
	// Before, without max-grace, a replaced run went on if its place was then taken from its host.
	takenPlacesEndRuns = version4

	// Before, each waiting task of an array aged by itself, even while other tasks kept starting.
	arraysAgeAsOne = version4
	// Before, each waiting task of an array had a turn of its own in the queue.
	arraysHaveOneTurn = version4
	// Before, the text on why a world waits drew remarks from hosts that the world cannot use.
	remarksSkipUnusableHosts = version4
	// Before, a planned drain moved a world after its next save, even if no other host had room.
	movesAwaitRoom = version4
	// Before, a planned drain gave no notice to a role that restarts its job, and did not move it.
	drainsMoveJobs = version4
	// Before, the state kept no account of the time of a job.
	jobsKeepAccounts = version4

	// Before, a host got new ranks on its other GPUs when its driver could not serve any of them.
	driversCloseHosts = version4
	// Before, faults of GPUs on several hosts in one attempt counted as several incidents.
	attemptIsOneIncident = version4
	// Before, a later verdict on a GPU could leave a weaker remedy, and advice stopped its job.
	gravestVerdictStands = version4
	// Before, a rank could start on the GPUs of a host that had not reported their faults yet.
	startsAwaitGPUReport = version4

	// Before, a restored state drew the numbers again that jobs had got since the save.
	restoresSkipNumbers = version4

	// Before, a pass could not restart its world, and a restart never renewed the time limit.
	programsMayResume = version4
	// Before, the stored texts about jobs spoke of worlds, places and procs.
	textsSpeakOfJobs = version4
	// Before, a requeue during a restart of some ranks took the hosts from those that still ran.
	requeuesStopSparedRanks = version4
	// Before, a host could lose a started run unnoticed if it had not confirmed the order yet.
	firstHelloListsStartedRuns = version4
)

// The gates of version 3, which is released and closed.
const (
	// Before, an array did not record on which hosts its tasks had failed, and avoided none.
	arraysAvoidBadHosts = version3
	// Before, an array ignored max_failed, and ran all its tasks however many had failed.
	arraysGiveUp = version3
	// Before, no max-grace bounded a stop, and runs that survived SIGKILL took no room.
	BoundsHolding = version3
	// Before, by_ns was ignored, so every drain began at once.
	drainsMayBePlanned = version3
	// Before, the commands of an exec could not be resumed, for example under a later leader.
	execsResume = version3
	// Before, an exec that asked for an SSH server was refused.
	execServesSSH = version3
	// Before, the text of an exit did not mention that the host had stopped the program.
	exitsNameTheirHost = version3
	// Before, reports about GPUs were ignored, and a cordon always applied to the whole host.
	gpusFail = version3
	// Before, a host could not request its own drain: only an operator could.
	hostsDrainThemselves = version3
	// Before, a host had no additional slots for ranks without GPUs.
	hostsHaveAllowances = version3
	// Before, a world of a job could end while a host might still start its ranks.
	jobsAwaitOrders = version3
	// Before, a dependency on a task or replica meant its present world, which had to exist.
	jobsAwaitParts = version3
	// Before, the worlds of a job did not give up their hosts together when one lacked hosts.
	jobsGiveWay = version3
	// Before, worlds and jobs had no totals, and left no summary when they were forgotten.
	jobsLeaveHistory = version3
	// Before, a job restarted without a pause, and counted all failures in one number.
	jobsRestartLikeWorlds = version3
	// Before, Again was refused, as was the retry of an array that ended while it awaited others.
	jobsRunAgain = version3
	// Before, requeue_at_limit was ignored, so a world always ended at its time limit.
	limitsRequeue = version3
	// Before, a lost host was blamed on no refusal but an expiry, even one after the host's death.
	lostHostNamesRefusal = version3
	// Before, a world whose program could not be started did not wait for other, busy hosts.
	missingPathsAwaitHosts = version3
	// Before, after_number was ignored, so the number always ended a numbered name.
	numbersGoAnywhere = version3
	// Before, the pause timer also ran for a world without a spec, which an edited file can pause.
	pauseNeedsSpec = version3
	// Before, a request to change the priority of a world or job was refused.
	prioritiesChange = version3
	// Before, other ulimits made a repeated request differ, and capped ones were not noted.
	ranksGetUlimits = version3
	// Before, the state did not note that a rank could not write its log file.
	ranksWriteLogFiles = version3
	// Before, reserved room was not lent: the state stored no lenders, and recalled no loans.
	reservedRoomIsLent = version3
	// Before, a retry was refused if its caller had lost the right to make the request.
	retriesOutlastRights = version3
	// Before, a task that waited for its turn, and so had no world, could not be stopped alone.
	tasksMayBeWithdrawn = version3
	// Before, a run failed or completed as usual if a restore had undone the stop that ended it.
	undoneStopsAreFree = version3
	// Before, a growth that a world could not take was dropped, and offered again at once.
	untakenGrowthIsKept = version3
	// Before, an upgrade from version 1 took no new settings from the leader's flags.
	upgradeSeedsSettings = version3
	// Before, the leader did not survey how busy GPUs were, and stop-idle-after was refused.
	usageHasBusyGPUs = version3
	// Before, the recorded usage had only GPUs and slots, and neither processors nor memory.
	usageHasFourShares = version3
	// Before, a limit for each user of a team was refused.
	usersHaveLimits = version3
	// Before, the setting promote-after could not be changed.
	worldsArePromoted = version3
	// Before, a private world or job was refused.
	worldsMayBePrivate = version3
)

// The gates of version 2, which is released and closed.
const (
	// Access.

	// Before, lifetimes ran only on the cluster clock, which stands still without a leader.
	CredentialsExpireByDate = version2
	// Before, the cause of a lost host did not mention that its credential had expired.
	lostHostNamesExpiry = version2
	// Before, there was no role user, worlds had no owner, and an update was allowed like a restart.
	usersOwnWorlds = version2
	// Before, the name of an identity could not be a mail address.
	namesMayBeMail = version2
	// Before, the Unix user in an invitation was ignored.
	grantsHaveUnixUsers = version2

	// The pool.

	// Before, Apply itself chose the hosts of waiting worlds, as in rules_pool_version1.go.
	LeaderSchedules = version2
	// Before, a request to set the limits of a team was refused.
	teamsHaveLimits = version2
	// Before, the state recorded no usage of teams and owners.
	teamsAreCharged = version2
	// Before, the state did not count how long a world ran, and no time limit ended a world.
	worldsHaveTimeLimits = version2
	// Before, the state did not record when a program had last finished a save.
	preemptionAwaitsSaves = version2
	// Before, the order for a rank with devices did not tell the host to hide all other GPUs.
	ordersHideOtherDevices = version2
	// Before, the view of a rank that waited for a new host named its former one.
	waitingRankHasNoMachine = version2

	// Hosts.

	// Before, the features, processors and memory in the hello of a host were ignored.
	HostsDeclareFeatures = version2
	// Before, a host could not keep its ranks under a new name.
	hostsMayRename = version2
	// Before, the address in the hello of a host was ignored, so only a join changed it.
	hostsMayChangeAddress = version2
	// Before, unwell was ignored, and a refused rank that could not move was the program's fault.
	unwellHostsAreSetAside = version2
	// Before, a drain also stopped a world whose ranks on that host had all ended.
	drainVacatesIdlePlaces = version2
	// Before, failures cordoned a host even if others had them too, or the pool needed the host.
	cordonNeedsOwnFailures = version2
	// Before, a rank that its host had accepted but not started was not lost with that host.
	startingRankIsLostWithHost = version2
	// Before, members that were lost together shared one event, with the cause of the first.
	lostEventsSplitByCause = version2

	// Restarts and stops.

	// Before, a restart did not wait for a host that might still start a rank of the last attempt.
	restartAwaitsOrders = version2
	// Before, a restart of the failed ranks also restarted those that were still being started.
	restartSparesStartingRanks = version2
	// Before, first_at_once was ignored, so the first restart had a pause, too.
	firstRestartMaySkipPause = version2
	// Before, a program kept the blame if its failure was reported ahead of a host's shutdown.
	shutdownTakesTheBlame = version2
	// Before, a world that kept losing its programs restarted for ever, and without a pause.
	repeatedLossesCount = version2
	// Before, ranks that restarted singly were not independent: one's steps stood for all.
	restartsCountPerRank = version2
	// Before, a restart that did not count kept the old count, even if the program had got further.
	freeRestartRecounts = version2
	// Before, a world stayed on a host on which its program kept failing or could not be started.
	failuresTryOtherHosts = version2
	// Before, the neighbours of a failed rank ran on, even if their place had lost a device.
	withheldDevicesMovePlace = version2
	// Before, exit code 126 or 127 in the first attempt failed a world even if its program had run.
	onlyUnstartedGivesUpAtOnce = version2
	// Before, a world with a lost host was evicted even if its restart was due as well.
	restartPrecedesEviction = version2
	// Before, a stop during a restart of some ranks neither stopped nor awaited the other ranks.
	stopWidensPartialRestart = version2
	// Before, a shorter timeout for one world applied to all worlds of its stop operation.
	stopHastensOnlyItsWorld = version2

	// Worlds and jobs.

	// Before, requests to submit or change a job were refused.
	runsJobs = version2
	// Before, uploads were refused, and upload-limit and upload-space could not be changed.
	StoresUploads = version2
	// Before, every exec was refused.
	allowsExec = version2
	// Before, orders did not let hosts use PMI, so the ranks of an MPI program did not form one job.
	relaysPMI = version2
	// Before, the flag numbered was ignored, so a world got exactly the name in its spec.
	numbersWorlds = version2
	// Before, labels_only was ignored, so a request that added labels had to repeat the spec.
	labelsNeedNoSpec = version2
	// Before, a host's warnings of an unreadable progress file or an overdue first step were dropped.
	progressHasWarnings = version2
	// Before, the peak memory and the processor time in an exit were dropped.
	exitsKeepUsage = version2

	// Events and the digest.

	// Before, events that the receiver had not confirmed were dropped with their world's record.
	eventsOutliveWorlds = version2
	// Before, the state did not count the events that a receiver had missed.
	countsSkippedEvents = version2
	// Before, the setting notify-allow could not be changed.
	limitsReceivers = version2
	// Before, the event of a forgotten world had no WorldDrop, by which hosts delete its logs.
	dropsDescribeWorlds = version2
	// Before, the digest hashed the record of a world at each write.
	hashesWorldOncePerCommand = version2
)
