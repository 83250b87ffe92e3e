package batch

import (
	"cmp"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/jobfile"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/cli/submit"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/slurm"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A submission becomes a request in two steps. First `muster submit` reads a command line with the
// #MUSTER lines, the name, the time limit and the dependencies. Then complete writes the rest into
// the spec: settings for which submit has no flag, or whose flags would warn about ranks.

// placeholder stands for the program in that command line, since submit would read a real script.
const placeholder = "batch"

// A request is for a single world, or for a job of one role if it has dependencies or is an array.
type request struct {
	submit.Request
	// These belong to that world or role.
	spec   *musterv1.WorldSpec
	labels *[]*musterv1.Label
}

// ownFlags returns the flags of submit that stand for options of sbatch. words has the other flags.
func (s *submission) ownFlags(words []string) []string {
	const maxStem = 24                              // it leaves room for the names of an array's tasks
	own := []string{"--export=NONE"}                // request sets the environment itself
	asked, _, _ := parseAsSubmit(words, io.Discard) // request reports the error
	if s.given.Has("job-name") || !asked.IsPrivate() {
		stem := strings.TrimSuffix(s.batch.Name, path.Ext(s.batch.Name))
		own = append(own, "--name", parse.NameOfCommand([]string{strings.ReplaceAll(stem, "/", "-")}, maxStem)+"-%j")
	}
	if s.limit != 0 {
		own = append(own, "--time", s.limit.String())
	}
	if s.priority != 0 {
		own = append(own, fmt.Sprint("--priority=", s.priority))
	}
	if s.given.Has("hold") && !s.given.Has("test-only") { // a test asks for the start after a release
		own = append(own, "--hold")
	}
	if s.begin.After(time.Now()) {
		own = append(own, "--begin", s.begin.Format(time.RFC3339))
	}
	if s.array != nil {
		own = append(own, "--array=0") // request sets the real indexes
	}
	if s.requeues(words) {
		own = append(own, "--requeue")
	}
	return own
}

// request returns the request for the job, before complete. words are further flags of submit.
func (s *submission) request(k *call, words []string) (r *request, err error) {
	words = slices.Concat(s.ownFlags(words), words)
	r = &request{}
	log := specflags.BatchLog{Writer: k.cmd.ErrOrStderr()}
	flags, cmd, err := parseAsSubmit(slices.Concat(words, []string{"--", placeholder}), log)
	r.Flags = flags
	if err != nil {
		return nil, s.withFlagOrigin(err)
	}
	if !submit.IsJob(cmd) {
		r.World, err = flags.Request(cmd, []string{placeholder})
		if err != nil {
			return nil, s.withFlagOrigin(err)
		}
		err = flags.Check(r.World) // it would refuse the script, which no command uses yet
		r.spec = r.World.Spec
		r.World.Spec.Environment = s.environment
		r.labels = &r.World.Labels
		return r, s.withFlagOrigin(err)
	}
	r.Job, err = jobfile.Load(cmd, words, []string{placeholder}, log)
	if err != nil {
		return nil, s.withFlagOrigin(s.withDependencyOption(err))
	}
	job := r.Job.Request.Spec
	if s.array != nil {
		job.Array.Ranges, job.Array.AtOnce = s.array.Ranges, s.array.AtOnce
	}
	r.spec = job.Roles[0].World
	job.Environment = s.environment
	r.labels = &job.Roles[0].Labels
	return r, nil
}

// requeues reports whether the job runs again after a lost host. words are the flags of submit.
func (s *submission) requeues(words []string) bool {
	flags, _, _ := parseAsSubmit(words, io.Discard) // request reports the error
	for _, setting := range slices.Backward(s.given) {
		if setting.Name == "no-requeue" {
			return false
		}
		if setting.Name != "requeue" {
			continue
		}
		if !flags.AllowsRequeue() {
			s.notef("warning: %v", setting.Errorf("it has no effect with this '#MUSTER --restart': remove that flag, or set it to all"))
		}
		break
	}
	return flags.AllowsRequeue()
}

// complete turns a request into that of a batch job, and checks its form.
func (s *submission) complete(r *request, placement slurm.Placement) error {
	share := s.size.ShareOn(placement.Nodes)
	s.completeSpec(r.spec, placement, share)
	s.completeBatch(placement, share)
	s.completeExec(r)
	*r.labels = withLabels(*r.labels, s.labels(r, share.CPUs*placement.Nodes))
	named := proto.CloneOf(r.spec)
	named.World, named.Environment = placeholder, s.environment // the spec of a role has neither
	malformed := specflags.CheckForm(&musterv1.UpsertWorldRequest{Spec: named, Labels: *r.labels})
	return cmp.Or(malformed, checkNodesEndTogether(r.spec))
}

// completeSpec gives a spec its hosts and limits. Each node is one rank, which holds its share.
func (s *submission) completeSpec(spec *musterv1.WorldSpec, placement slurm.Placement, share slurm.Share) {
	spec.Shape = &musterv1.Shape{Dims: []uint32{uint32(placement.Nodes)}}
	spec.ProcsPerHost = 1
	spec.DistinctHosts = true
	// An excessive amount is cut to just above its limit, so that it is refused and cannot overflow.
	// Omits AllMemory, HasDefaultGpus, NodeRates, DefaultMemoryWithoutGpus.
	spec.Resources = &musterv1.Resources{
		Gpus:         new(uint32(share.GPUs)),
		MilliCpus:    uint32(min(share.CPUs*milliPerCPU, fsm.MaxMilliCPUs+1)),
		MemoryBytes:  uint64(min(share.Memory, fsm.MaxMemory/megabyte+1)) * megabyte,
		MaxProcesses: spec.Resources.GetMaxProcesses(),

		HasDefaultCpus:   s.size.HasDefaultCPUs,
		HasDefaultMemory: s.size.HasDefaultMemory,
	}
	spec.WholeHosts = s.takesWholeHosts()
	if !spec.WholeHosts { // a whole host brings all its memory, and gets no defaults
		s.completeResources(spec.Resources, placement.Nodes)
	}
	spec.Hosts, spec.AvoidHosts = s.size.Hosts, s.size.Excluded
	spec.On = withLabels(spec.On, placement.Labels)
	spec.Warn = s.warn
	spec.Lease = s.lease
	spec.Ulimits = client.OwnUlimits()
}

// completeResources adds the wish for all memory of a node, and the rates by which `again` renews
// the defaults.
func (s *submission) completeResources(r *musterv1.Resources, nodes int) {
	withoutDefault := s.size
	if s.size.HasDefaultCPUs {
		withoutDefault.CPUsPerGPU = 0
	}
	r.AllMemory = s.size.WantsAllMemory()
	r.NodeRates = &musterv1.NodeRates{
		LeastCpus:          uint32(withoutDefault.ShareOn(nodes).CPUs),
		TakesDefaultCpus:   !s.size.NamesCPUs(),
		TakesDefaultMemory: !s.size.NamesMemory(),
		CpusPerGpu:         uint32(s.size.CPUsPerGPU),
		MibPerGpu:          uint32(s.size.MemoryPerGPU),
		MibPerCpu:          uint32(s.size.MemoryPerCPU),
	}
}

// completeBatch adds the facts that depend on the placement to the description for the nodes.
func (s *submission) completeBatch(placement slurm.Placement, share slurm.Share) {
	b := &s.batch
	b.Tasks = s.size.TasksOn(placement.Nodes)
	b.GPUs = share.GPUs
	b.Partition = cmp.Or(placement.Labels[slurm.PartitionLabel], b.Partition)
	// Guess whether the script or its tasks will connect to the nodes by name.
	b.NamesHosts = b.Tasks > 1 || strings.Contains(s.script.Text, "NODELIST") || strings.Contains(s.script.Text, "show hostname")
	if s.size.CountsTasks() {
		b.Variables["SLURM_NTASKS"] = strconv.Itoa(b.Tasks)
		b.Variables["SLURM_NPROCS"] = strconv.Itoa(b.Tasks)
	}
}

// completeExec replaces the placeholder by the script, and stores s.batch in a variable.
func (s *submission) completeExec(r *request) {
	exec := r.spec.Exec
	s.completeMounts(exec.Image)
	exec.Steps = true
	exec.Script = s.command[0]
	exec.Program = s.command[0]
	exec.Args = s.command[1:]
	exec.Variables = withLabels(exec.Variables, map[string]string{slurm.BatchVariable: s.batch.Encode()})
	if r.Flags.Upload == "" || s.given.Has("chdir") {
		exec.WorkingDirectory = s.dir
	}
}

// labels returns the labels that squeue and sacct read. cpus is the total of all nodes.
func (s *submission) labels(r *request, cpus int) map[string]string {
	b := &s.batch
	title := b.Name
	if r.Flags.IsPrivate() {
		title = cmp.Or(s.given.Value("job-name"), specflags.PrivateName) // the name of a script is private
	}
	return map[string]string{
		slurm.LabelName: title, slurm.LabelCPUs: strconv.Itoa(cpus), slurm.LabelPartition: b.Partition,
		slurm.LabelUser: unixName(), slurm.LabelAccount: s.given.Value("account"), slurm.LabelComment: s.given.Value("comment"),
		slurm.LabelQOS: publicQOS(s.given.Value("qos"), r.Flags.IsPrivate()),
	}
}

// withLabels sets the non-empty values of more in labels, and returns the labels sorted by key.
func withLabels(labels []*musterv1.Label, more map[string]string) []*musterv1.Label {
	labels = slices.DeleteFunc(labels, func(l *musterv1.Label) bool { return more[l.Key] != "" })
	for key, value := range more {
		if value != "" {
			labels = append(labels, &musterv1.Label{Key: key, Value: value})
		}
	}
	slices.SortFunc(labels, func(a, b *musterv1.Label) int { return cmp.Compare(a.Key, b.Key) })
	return labels
}

func (r *request) send(k *call, cluster *client.Cluster) (name string, generation uint64, _ error) {
	created, err := r.Finish(k.cmd.Context(), k.Globals, k.cmd, cluster, submit.Create)
	if r.Job != nil {
		return created.Job.GetJob(), created.Job.GetGeneration(), err
	}
	return created.World.GetWorld(), created.World.GetGeneration(), err
}
