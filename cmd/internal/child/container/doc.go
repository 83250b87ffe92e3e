// Package container gives programs the files of an image, without any privilege.
//
// A container is a user namespace in which the user is mapped to itself, and a mount namespace
// whose root is an overlay above the image. It shares everything else with its host. Start runs
// this binary twice, at the same time:
//
//	the mounter  creates the overlay, passes it on as a descriptor, and exits (mounter_linux.go)
//	the holder   adds the host's paths, runs the hooks of CDI, and makes the overlay its root. Then it
//	             sleeps, so that programs can enter its namespaces (holder_linux.go)
//
// The two differ in who controls them. The holder's namespaces belong to the user, so each process
// of that account can take it over. It therefore runs below a keeper and in a control group, like
// any program. The mounter's namespaces belong to the agent. Only the mounter opens the cached
// image, so no job can write to that, even if jobs of several people share the account.
//
// Package keeper starts programs in a container, and host/images decides how long one lasts.
//
// The files run in these processes:
//
//	FILE                PROCESS
//	start_linux.go      the agent; its init is the entry of the mounter and of the holder
//	config.go, plan.go  the agent, which sends the Plan to the holder
//	survey.go           the holder, once it is inside; with scripts.go
//	variables.go        the agent and batch nodes, for the programs that they start inside
//	mounter_linux.go    the mounter, except for startMounter, which the agent calls
//	holder_linux.go     the holder, with additions_linux.go and hooks_linux.go
package container
