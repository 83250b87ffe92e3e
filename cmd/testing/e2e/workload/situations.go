package workload

// Situations are those that the actors count.
var Situations = []Situation{
	OutcomeUnknown, RequestRepeated, RestoreBegan, RestoreSucceeded, WatchRestored,
	HostLost, WorldRestarting, WorldPreempted, MemberExpired, MemberRejoined,
	WorldCompleted, OutOfRestarts, HangDetected, KilledAfterGrace, PreemptedResumed, TimeLimitReached,
	SucceededInPause, DeclaredOff, WaitedForDevices, DrainMovedWorld, LostHostReplaced, UpdateRestarted,
	UploadRan, UploadRanElsewhere, JobCompleted, JobRestarted, ArrayCompleted,
	WorldShrank, WorldGrew, RegistryOutlasted,
	WorldRequeued, RanOnWholeHosts, RanOnNamedHosts, PlannedDrainStopped,
	BatchCompleted, BatchRequeued, GPUOutDuringPull, DrainedDuringPull, RotatedAmidNodes,
	HeldJobRan, DelayedJobRan, RequeuedToHold,
}
