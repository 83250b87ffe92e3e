package specflags

import (
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// World has all flags of `muster world create`.
type World struct {
	shape, onFailure, address, notify                     string
	open, replace, preemptible, distinctHosts, private    bool
	procs                                                 parse.CountRange
	procsPerHost                                          uint32
	priority                                              int32
	on, needs                                             []string
	same                                                  string
	labels                                                []string
	lease, report, start, eviction, delivery, procTimeout parse.Timeout
	program                                               Program
	restart                                               Restart
	elastic                                               Elastic
	resources                                             Resources
	hosts                                                 hostChoice
	mail                                                  mailFlags
}

func (f *World) Register(cmd *cobra.Command) {
	flagdef.Shape(cmd, &f.shape, "shape", "", "dimensions of the grid of ranks, such as 2,3; their product is the number of ranks",
		sizeHelp.At(30))
	flagdef.CountRange(cmd, &f.procs, "procs",
		"total number of ranks (not the number per machine, as it is in 'muster run'), or MIN:MAX for as many as fit",
		sizeHelp.At(10), ShortHelp.At(20))
	base.DescribeDefault(cmd, "procs", "none")
	flagdef.Uint32(cmd, &f.procsPerHost, "procs-per-host", 0,
		"number of ranks that run together on one host; these groups share a host only if too few hosts have free capacity "+
			"(default: one group per host, with few hosts and equally sized groups if possible)", sizeHelp.At(20))
	flagdef.Labels(cmd, &f.on, "on", nil, "label key=value that a host must have to run the program; may be repeated",
		resourcesHelp.At(60))
	flagdef.Choices(cmd, &f.needs, "needs", nil,
		"feature that a host's agent must support to run the program, such as fencing; may be repeated",
		resourcesHelp.At(80))
	flagdef.Text(cmd, &f.same, "same", "",
		"label, such as rack, that must have the same value on all hosts of the job", resourcesHelp.At(70))
	flagdef.Int32(cmd, &f.priority, "priority", 0,
		"priority in the queue; jobs with a higher number get hosts first, and 'muster queue' shows the order",
		orderHelp.At(30))
	flagdef.Labels(cmd, &f.labels, "label", nil, "label key=value; may be repeated")
	flagdef.Choice(cmd, &f.onFailure, "on-failure", "",
		"what to do with the other ranks when one fails: stop or keep (default: stop if there is a program, otherwise keep)",
		failuresHelp.At(80), NotForShell.At(180))
	flagdef.Text(cmd, &f.address, "address", "", "address (scheme:rest) for ranks that join without specifying an address",
		NotForShell.At(250))
	flagdef.Text(cmd, &f.notify, "notify", "", NotifyUsage)
	f.mail.register(cmd)
	flagdef.Var(cmd, &f.lease, "lease",
		"time without a heartbeat after which a rank that joined by itself expires (default: the cluster's setting)")
	flagdef.Var(cmd, &f.report, "report-interval", "interval between heartbeats (default: the cluster's setting)")
	flagdef.Var(cmd, &f.start, "start-timeout",
		"time limit for the job to become live, counted from its creation "+
			"(default: the cluster's setting, counted from when the job gets its hosts)",
		timeHelp.At(50))
	f.eviction.AllowNever = true
	flagdef.Var(cmd, &f.eviction, "eviction",
		"time that the job may stay unhealthy before it is stopped, or never (default: the cluster's eviction-timeout)")
	flagdef.Var(cmd, &f.delivery, "delivery-timeout",
		"timeout for a message between ranks that use the Go SDK; must be at least --lease (default: the cluster's setting)",
		NotForShell.At(255))
	f.procTimeout.IsGrace = true
	flagdef.Var(cmd, &f.procTimeout, "grace", WorldGraceUsage, timeHelp.At(40))
	flagdef.Bool(cmd, &f.replace, "replace", false, "replace an ended job of the same name with a new generation",
		WholeJob)
	f.program.Register(cmd)
	f.program.RegisterStartup(cmd)
	f.restart.Register(cmd)
	flagdef.Bool(cmd, &f.restart.requeue, "requeue", false,
		"requeue the job with a fresh time limit after a lost host, a preemption or 'muster requeue'; "+
			"a crash still ends the job unless you specify --restart or --max-restarts",
		failuresHelp.At(15), NotForShell.At(125), needsProgram)
	f.hosts.register(cmd)
	f.elastic.Register(cmd)
	f.resources.Register(cmd, "determined by the cluster setting unrequested-devices", "your team's default, or else no limit")
	flagdef.Bool(cmd, &f.preemptible, "preemptible", false,
		"allow the job to exceed its team's quota; the job may then be preempted and returned to the queue",
		orderHelp.At(40), needsProgram)
	flagdef.Bool(cmd, &f.distinctHosts, "distinct-hosts", false, "never put two groups of --procs-per-host ranks on one host",
		sizeHelp.At(40), needsProgram)
	flagdef.Bool(cmd, &f.private, "private", false,
		"hide the job's output, stacks, command line and environment variables from your team; only you and administrators can see them",
		WholeJob, needsProgram)
}

// RegisterOpen adds --open, for a command whose world need not have a program.
func (f *World) RegisterOpen(cmd *cobra.Command) {
	flagdef.Bool(cmd, &f.open, "open", false, "allow any number of procs to join")
}

// Request checks the flags and arguments. The cluster checks its own limits.
func (f *World) Request(cmd *cobra.Command, world string, command []string) (*musterv1.UpsertWorldRequest, error) {
	spec := &musterv1.WorldSpec{
		World: world, ProcsPerHost: f.procsPerHost, Address: f.address, Notify: f.notify, Priority: f.priority,
	}
	if f.address != "" {
		if err := id.Address(f.address).Validate(); err != nil {
			return nil, parse.Usagef("--address: %v", err)
		}
	}
	if err := f.applyPlacement(spec); err != nil {
		return nil, err
	}
	if err := f.hosts.apply(cmd, spec); err != nil {
		return nil, err
	}
	if err := f.mail.apply(cmd, spec); err != nil {
		return nil, err
	}
	var err error
	spec.Shape, err = f.parsedShape(cmd.Flags())
	if err != nil {
		return nil, err
	}
	spec.Exec, err = f.program.Exec(cmd, command)
	if err != nil {
		return nil, err
	}
	if err := f.restart.Apply(spec); err != nil {
		return nil, err
	}
	if err := f.resources.Apply(cmd, spec); err != nil {
		return nil, err
	}
	if cmd.Flags().Changed("time") && spec.TimeLimitNs == 0 {
		parse.Warn(cmd.ErrOrStderr(), "--time does not set a limit, so the job gets your team's default time limit, if there is one")
	}
	spec.Preemptible = f.preemptible
	spec.DistinctHosts = f.distinctHosts
	spec.Private = f.private
	if err := f.checkSize(cmd, spec); err != nil {
		return nil, err
	}
	if err := f.elastic.Apply(spec, "--procs", f.procs, 1); err != nil { // --procs counts single ranks
		return nil, err
	}
	NoteOwnWorkers(cmd, spec) // prints advice for a single rank with several GPUs
	spec.OnFailure, err = parse.OnFailure(f.onFailure)
	if err != nil {
		return nil, err
	}
	spec.Timeouts = f.timeouts()
	labels, err := parse.Labels("--label", f.labels)
	if err != nil {
		return nil, err
	}
	return &musterv1.UpsertWorldRequest{Spec: spec, Labels: labels, ReplaceEnded: f.replace}, nil
}

// applyPlacement adds the conditions that the hosts of a world must meet.
func (f *World) applyPlacement(spec *musterv1.WorldSpec) (err error) {
	spec.On, err = parse.Labels("--on", f.on)
	if err != nil {
		return err
	}
	spec.Same = f.same
	spec.Needs = slices.Compact(slices.Sorted(slices.Values(f.needs)))
	if err := fsm.ValidateFeatures(spec.Needs); err != nil {
		return parse.Usagef("--needs: %v", err)
	}
	return nil
}

// checkSize checks --open and --procs-per-host against a spec that has its program.
func (f *World) checkSize(cmd *cobra.Command, spec *musterv1.WorldSpec) error {
	switch {
	case f.open && spec.Exec != nil:
		return parse.Usagef("--open cannot be used with a program: give --procs or --shape")
	case f.open && f.procsPerHost != 0:
		return parse.Usagef("--procs-per-host cannot be used with --open")
	case cmd.Flags().Changed("procs-per-host") && f.procsPerHost == 0:
		return parse.Usagef("--procs-per-host must be at least 1")
	}
	return nil
}

// timeouts returns nil if no flag sets a timeout.
func (f *World) timeouts() *musterv1.Timeouts {
	timeouts := &musterv1.Timeouts{
		ReportIntervalNs: f.report.Ns, LeaseNs: f.lease.Ns, StartNs: f.start.Ns, EvictionNs: f.eviction.Ns,
		DeliveryNs: f.delivery.Ns, ProcTimeoutNs: f.procTimeout.Ns,
	}
	if proto.Equal(timeouts, &musterv1.Timeouts{}) {
		return nil
	}
	return timeouts
}

// parsedShape returns the shape from --shape, --procs or --open.
func (f *World) parsedShape(flags *pflag.FlagSet) (*musterv1.Shape, error) {
	shapeFlagsGiven := 0
	for _, flag := range []string{"shape", "procs", "open"} {
		if flags.Changed(flag) {
			shapeFlagsGiven++
		}
	}
	switch {
	case shapeFlagsGiven != 1:
		return nil, parse.Usagef("give exactly one of --procs, --shape and --open")
	case f.open:
		return &musterv1.Shape{Open: true}, nil
	case flags.Changed("shape"):
		return parse.Shape(f.shape)
	case f.procs.Min == 0:
		return nil, parse.Usagef("--procs must be at least 1")
	}
	return &musterv1.Shape{Dims: []uint32{f.procs.Min}}, nil
}

// WorldGraceUsage describes --grace of the commands that create worlds.
const WorldGraceUsage = "time for each rank to exit before it is killed (default: the cluster setting proc-timeout, initially 30s)"

// NotifyUsage describes --notify of the commands that create worlds.
const NotifyUsage = "webhook URL that receives the job's events by HTTP POST"
