package agent

import (
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/host/gpu"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/images"
	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// An agent is either in the pool, or reserved for some worlds:
//
//	started by           mode      resumable  program
//	muster host          in pool   yes        the world's
//	muster dev           in pool   no         the world's
//	muster host --world  reserved  yes        the world's
//	muster run           reserved  no         its own
//
// A host of the pool serves anybody, so its ranks get the surroundings of their users, and it
// prepares for ranks that are yet to come. A reserved host was started for its ranks. They get the
// agent's surroundings, and the agent ends with their worlds unless Config.Stay is set.

// Config has the settings of an agent.
type Config struct {
	Client *client.Client
	// Insecure lets programs connect without TLS.
	Insecure bool
	// User is the account for programs whose world has no Unix user; nil = the agent's account.
	// Running a program under another account needs a State with a directory.
	User *machine.User
	// GuardsAccount keeps the agent's account from the orders with SpawnOrder.FromStranger.
	GuardsAccount bool
	// Homes is the parent of the homes of SpawnOrder.account_id; empty = those owners share User.
	Homes string
	// OwnUser ignores the Unix user of a world. It is for a person who runs a program of their own.
	OwnUser bool
	// Offer is what the host offers, and the worlds that it is reserved for. Processors and
	// memory that it leaves at 0 are those of the machine, less a reserve on a host of the pool.
	Offer *musterv1.HostSpec
	// Allowance is the number of ranks without GPUs that the host may get beside its slots.
	Allowance uint32
	// Hosts is the number of hosts that the world of this reserved host needs. The host leaves if the
	// world has that many without it. 0 = the host may stay as a spare.
	Hosts int
	// Exec replaces the program of the world; nil = the world's. It is exempt from the cluster's limit
	// on size.
	Exec *musterv1.Exec
	// AllowExec lets callers run commands beside the ranks, as their user.
	AllowExec bool
	// Inherited are the commands of the agent that this one has replaced. It may be nil.
	Inherited *Inheritance
	// Stay keeps a reserved host running after its worlds have ended. It remains reserved for them.
	Stay bool
	// Check is a shell command that must succeed before ranks are started; empty = none.
	Check string
	// CheckEvery is the time between two checks of an idle host; 0 = never.
	CheckEvery time.Duration
	// GraceEnd is the machine's uptime until which a missing user or directory only delays a rank: see
	// boot_grace.go. 0 = no grace.
	GraceEnd time.Duration
	// GraceOfReturn replaces GraceEnd if the agent returns to its state directory and finds no
	// program running. It counts from then. 0 = none.
	GraceOfReturn time.Duration
	// AskedDevices are the devices that --devices selects, of which Offer may lack some.
	AskedDevices []string
	// GPUs says how the devices are observed.
	GPUs gpu.Options
	// NoGPUMonitor leaves the devices unobserved, and NoScratch gives worlds no TMPDIR of their own.
	// A simulation sets both, since packages gpu and scratch bypass the machine.Machine.
	NoGPUMonitor, NoScratch bool
	// OnJoin gets the membership, through which a simulation reports its GPUs. It may be nil.
	OnJoin func(*client.Member)
	// Advertise is the host name or address at which other machines reach this one.
	Advertise string
	// FollowAddress replaces Advertise when the address of the machine changes.
	FollowAddress bool
	// GuidesGloo tells ranks their network interface if the host name is of no use. A simulation
	// leaves it off, since the lookups bypass the machine.Machine.
	GuidesGloo bool
	// FollowName means that Name is only a default, which yields to the name in the credential.
	FollowName bool
	// Surplus are the variables that ranks with GPUs do not get.
	Surplus hardware.SurplusVariables
	// Name of the host. With AnyName, a number is added to it if another host has the same.
	Name     string
	AnyName  bool
	Labels   map[string]string
	TakeOver bool
	State    *statedir.Dir
	Ports    *machine.Ports
	// UploadDir is where the copies of uploads go; empty = the default of package uploads.
	UploadDir string
	// Images runs the jobs that have an image; nil = the host gets no such jobs.
	Images images.Engine
	// Output of the ranks. A log is rotated when it has LogBytes; 0 = never.
	Output   logs.Output
	LogBytes int64
	// Confinement of the ranks.
	Confinement Confinement
	// Keep is how long programs run on without an agent. With KeepFollowsJob, it counts from when the
	// cluster no longer waits for this host.
	Keep           time.Duration
	KeepFollowsJob bool
	// NeverPauses lets programs run on without a lease, although the cluster may replace them.
	NeverPauses bool
	// OrphanTimeout is how long programs run on after the lease has ended, if no leader is reached.
	// 0 = the setting of the cluster; negative = for ever.
	OrphanTimeout time.Duration
	// Grace is how long programs have to end when the agent leaves; 0 = as long as their world gives
	// them.
	Grace  time.Duration
	Logger hclog.Logger
}

// isReserved reports whether the host serves only the worlds that it names.
func (c *Config) isReserved() bool { return len(c.Offer.GetWorlds()) > 0 }

// isInPool reports whether the scheduler may give the host any world.
func (c *Config) isInPool() bool { return !c.isReserved() }

// isResumable reports whether the agent has a state directory, from which the next one continues.
func (c *Config) isResumable() bool { return c.State.Path() != "" }

// mayBeSurplus reports whether the host leaves if its world has all its hosts without it.
func (c *Config) mayBeSurplus() bool { return c.Hosts > 0 }

// runsOwnProgram reports whether the agent ignores the program that an order names.
func (c *Config) runsOwnProgram() bool { return c.Exec != nil }

// withOwnExec applies Exec to an order.
func (c *Config) withOwnExec(order *musterv1.SpawnOrder) *musterv1.SpawnOrder {
	if c.runsOwnProgram() {
		order = proto.CloneOf(order)
		order.Exec = c.Exec
	}
	return order
}
