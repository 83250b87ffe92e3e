package fsm

// MachineVersion is the newest version of the rules that this binary knows.
const MachineVersion = version4

// Only this file names a version. Other code names a gate: a behaviour, whose value is the version
// that has introduced it.
const (
	version2 = 2
	version3 = 3
	version4 = 4
)

// follows reports whether the behaviour of a gate applies.
func (s *State) follows(gate uint32) bool { return s.core.MachineVersion >= gate }

// follows reports whether a job was created under a gate of version 3 or later.
func (j *job) follows(gate uint32) bool { return j.rec.Rules >= gate }

// The gates of version 4, which is open.
const (
	jobsOutliveHosts = version4
)

// The gates of version 3, which is released and closed.
const (
	arraysAvoidBadHosts    = version3
	arraysGiveUp           = version3
	BoundsHolding          = version3
	drainsMayBePlanned     = version3
	execsResume            = version3
	execServesSSH          = version3
	exitsNameTheirHost     = version3
	gpusFail               = version3
	hostsDrainThemselves   = version3
	hostsHaveAllowances    = version3
	jobsAwaitOrders        = version3
	jobsAwaitParts         = version3
	jobsGiveWay            = version3
	jobsLeaveHistory       = version3
	jobsRestartLikeWorlds  = version3
	jobsRunAgain           = version3
	limitsRequeue          = version3
	lostHostNamesRefusal   = version3
	missingPathsAwaitHosts = version3
	numbersGoAnywhere      = version3
	pauseNeedsSpec         = version3
	prioritiesChange       = version3
	ranksGetUlimits        = version3
	ranksWriteLogFiles     = version3
	reservedRoomIsLent     = version3
	retriesOutlastRights   = version3
	tasksMayBeWithdrawn    = version3
	undoneStopsAreFree     = version3
	untakenGrowthIsKept    = version3
	upgradeSeedsSettings   = version3
	usageHasBusyGPUs       = version3
	usageHasFourShares     = version3
	usersHaveLimits        = version3
	worldsArePromoted      = version3
	worldsMayBePrivate     = version3
)

// The gates of version 2, which is released and closed.
const (
	// Access.

	CredentialsExpireByDate = version2
	lostHostNamesExpiry     = version2
	usersOwnWorlds          = version2
	namesMayBeMail          = version2
	grantsHaveUnixUsers     = version2

	// The pool.

	LeaderSchedules         = version2
	teamsHaveLimits         = version2
	teamsAreCharged         = version2
	worldsHaveTimeLimits    = version2
	preemptionAwaitsSaves   = version2
	ordersHideOtherDevices  = version2
	waitingRankHasNoMachine = version2

	// Hosts.

	HostsDeclareFeatures       = version2
	hostsMayRename             = version2
	hostsMayChangeAddress      = version2
	unwellHostsAreSetAside     = version2
	drainVacatesIdlePlaces     = version2
	cordonNeedsOwnFailures     = version2
	startingRankIsLostWithHost = version2
	lostEventsSplitByCause     = version2

	// Restarts and stops.

	restartAwaitsOrders        = version2
	restartSparesStartingRanks = version2
	firstRestartMaySkipPause   = version2
	shutdownTakesTheBlame      = version2
	repeatedLossesCount        = version2
	restartsCountPerRank       = version2
	freeRestartRecounts        = version2
	failuresTryOtherHosts      = version2
	withheldDevicesMovePlace   = version2
	onlyUnstartedGivesUpAtOnce = version2
	restartPrecedesEviction    = version2
	stopWidensPartialRestart   = version2
	stopHastensOnlyItsWorld    = version2

	// Worlds and jobs.

	runsJobs            = version2
	StoresUploads       = version2
	allowsExec          = version2
	relaysPMI           = version2
	numbersWorlds       = version2
	labelsNeedNoSpec    = version2
	progressHasWarnings = version2
	exitsKeepUsage      = version2

	// Events and the digest.

	eventsOutliveWorlds       = version2
	countsSkippedEvents       = version2
	limitsReceivers           = version2
	dropsDescribeWorlds       = version2
	hashesWorldOncePerCommand = version2
)
