package batch

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/environ"
)

// maxName bounds the name of a job, its comment and the like, in bytes. All must fit in its labels.
const maxName = 1024

// A submission is a batch script in Muster's terms. This file fills in what needs no cluster.
type submission struct {
	lease *musterv1.CallerLease // only of an allocation

	given  slurm.Settings
	script slurm.Script
	// command has the name of the script, and its arguments.
	command []string
	batch   slurm.Batch
	size    slurm.Size
	// dir is the working directory.
	dir          string
	limit        time.Duration
	priority     int64
	begin        time.Time // zero without --begin
	warn         *musterv1.TimeWarning
	array        *musterv1.Array
	dependencies []slurm.Dependency
	environment  *musterv1.Environment
	// sbatch_notes.go explains the two kinds of note.
	notes, siteNotes []string
	// ignoredNote is the site note that lists the options without an effect.
	ignoredNote string
}

// translate checks the options of a script and converts them. name is its path, "wrap" or "sbatch".
func translate(name string, script slurm.Script, given slurm.Settings, args []string) (s *submission, err error) {
	s = &submission{given: given, script: script, command: append([]string{strings.ToValidUTF8(name, "?")}, args...)}
	s.batch = slurm.Batch{
		Name: cmp.Or(given.Value("job-name"), filepath.Base(s.command[0])), QOS: cmp.Or(given.Value("qos"), slurm.DefaultQOS),
		Partition: given.Value("partition"), Variables: map[string]string{}, StepsWait: true,
	}
	firstLine, _, _ := strings.Cut(script.Text, "\n")
	s.batch.LoginShell = regexp.MustCompile(`\s(--login|-\w*l)`).MatchString(firstLine)
	s.size, err = slurm.ReadSize(given)
	if err != nil {
		return nil, err
	}
	s.notes = slices.Concat(script.Notes, s.size.HostNotes())
	// readFiles follows readArray, since an array has another default for its output.
	readers := []func() error{
		s.checkTexts, s.readArray, s.readFiles, s.readTimes, s.readBegin, s.readScheduling, s.readOthers, s.readEnvironment,
	}
	for _, read := range readers {
		if err := read(); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (s *submission) notef(format string, args ...any) {
	s.notes = append(s.notes, fmt.Sprintf(format, args...))
}

// checkTexts refuses values that a spec cannot store.
func (s *submission) checkTexts() error {
	const names = "job-name comment account qos partition chdir input output error container-workdir"
	for name := range strings.FieldsSeq(names) {
		switch setting, _ := s.given.Last(name); {
		case !utf8.ValidString(setting.Value):
			return setting.Errorf("the value is not UTF-8: save the script as UTF-8")
		case len(setting.Value) > maxName:
			return setting.Errorf("use at most %d bytes", maxName)
		}
	}
	if i := slices.IndexFunc(s.command, func(word string) bool { return !utf8.ValidString(word) }); i >= 0 {
		return fmt.Errorf("the argument %.80q is not UTF-8: pass it in a variable", s.command[i])
	}
	return nil
}

func (s *submission) readArray() (err error) {
	setting, isGiven := s.given.Last("array")
	if !isGiven {
		return nil
	}
	s.array, err = parse.Array(setting.Value)
	if err != nil {
		return setting.Errorf("Invalid job array specification: %s", withoutFlag(err))
	}
	ranges := s.array.Ranges
	count := uint32(0)
	for _, r := range ranges {
		count += (r.Last-r.First)/max(r.Step, 1) + 1
	}
	step := "1"
	if m := regexp.MustCompile(`^[\d-]+:(\d+)(%|$)`).FindStringSubmatch(setting.Value); m != nil {
		step = m[1]
	}
	maps.Copy(s.batch.Variables, map[string]string{
		"SLURM_ARRAY_TASK_COUNT": fmt.Sprint(count), "SLURM_ARRAY_TASK_STEP": step,
		"SLURM_ARRAY_TASK_MIN": fmt.Sprint(ranges[0].First), "SLURM_ARRAY_TASK_MAX": fmt.Sprint(ranges[len(ranges)-1].Last),
	})
	return nil
}

func (s *submission) readFiles() (err error) {
	b := &s.batch
	b.SubmitDir, err = os.Getwd()
	if err != nil {
		return fmt.Errorf("cannot find your working directory: %w; change to one that exists", err)
	}
	b.SubmitHost, _ = os.Hostname()
	s.dir = s.given.Value("chdir")
	if !filepath.IsAbs(s.dir) {
		s.dir = filepath.Join(b.SubmitDir, s.dir)
	}
	b.Input, b.Output, b.Error = s.given.Value("input"), s.given.Value("output"), s.given.Value("error")
	if b.Input == "none" {
		b.Input = ""
	}
	if s.array != nil {
		b.Output = cmp.Or(b.Output, slurm.DefaultArrayOutput)
	}
	b.Output = cmp.Or(b.Output, slurm.DefaultOutput)
	b.Append, err = s.given.Appends()
	if s.given.Has("open-mode") && err == nil {
		b.Variables["SLURM_OPEN_MODE"] = strings.ToLower(s.given.Value("open-mode")[:1])
	}
	return err
}

// earliestWarning is the least time that a job runs before it gets the signal of --signal. Slurm
// checks for due signals at this interval, so programs count on that time to set up a handler.
const earliestWarning = 30 * time.Second

// maxLimitDays is the longest time limit that a cluster takes.
const maxLimitDays = 365

func (s *submission) readTimes() (err error) {
	s.limit, err = s.given.TimeLimit()
	if err != nil {
		return err
	}
	if s.limit > maxLimitDays*24*time.Hour {
		setting, _ := s.given.Last("time")
		return setting.Errorf("give at most %d days, or UNLIMITED", maxLimitDays)
	}
	setting, isGiven := s.given.Last("signal")
	if !isGiven {
		return nil
	}
	warning, err := slurm.ParseWarning(setting.Value)
	if err != nil {
		return setting.Errorf("%w", err)
	}
	signal := specflags.ParseSignal(warning.Signal)
	if signal == 0 {
		return setting.Errorf("there is no such signal: specify a name such as USR1")
	}
	before := max(warning.Before, time.Second)
	if s.limit != 0 {
		before = min(before, s.limit-earliestWarning)
	}
	s.warn = &musterv1.TimeWarning{Signal: uint32(signal), BeforeNs: int64(before)}
	s.batch.WarnsScript = warning.ToScript
	return nil
}

// readOthers reads the remaining options, and notes those that have no effect.
func (s *submission) readOthers() (err error) {
	if setting, isGiven := s.given.Last("dependency"); isGiven {
		s.dependencies, err = slurm.ParseDependencies(setting.Value)
		if err != nil {
			return setting.Errorf("%w", err)
		}
	}
	_, badDistribution := s.given.IsCyclic()
	_, bindingNote, badBinding := s.size.GPUBinding()
	if bindingNote != "" {
		s.notef("%s", bindingNote)
	}
	s.ignoredNote, _ = s.given.Check() // runSbatch reports the error
	if strings.EqualFold(s.given.Value("kill-on-invalid-dep"), "no") {
		s.notef("--kill-on-invalid-dep=no has no effect: a job always ends if its dependency fails")
	}
	if s.script.Foreign != "" && !s.given.Has("ignore-pbs") {
		s.notef("%s: lines for PBS and LSF have no effect; write them as #SBATCH lines", s.script.Foreign)
	}
	s.exportOptionsForSteps()
	return cmp.Or(badDistribution, badBinding)
}

// exportOptionsForSteps copies options into SLURM_* variables, from which srun takes its defaults.
func (s *submission) exportOptionsForSteps() {
	for name := range strings.FieldsSeq(`ntasks-per-node ntasks-per-gpu cpus-per-task cpus-per-gpu gpus gpus-per-node gpus-per-task
		gpu-bind distribution`) {
		if value := s.given.Value(name); value != "" {
			s.batch.Variables["SLURM_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_"))] = value
		}
	}
	for _, setting := range slices.Backward(s.given) {
		if setting.Name == "gpus-per-node" {
			break
		}
		if setting.Name == "gres" && s.given.Has("gpus-per-node") { // steps must not ask for the replaced number
			s.batch.Variables["SLURM_GPUS_PER_NODE"] = strconv.Itoa(s.size.GPUsPerNode)
		}
	}
	s.exportMemory()
	if list := s.given.Value("dependency"); list != "" && len(list) <= maxName {
		s.batch.Variables["SLURM_JOB_DEPENDENCY"] = list
	}
	if s.size.Overcommit {
		s.batch.Variables["SLURM_OVERCOMMIT"] = "1"
	}
}

func (s *submission) exportMemory() {
	for name, megabytes := range map[string]int{"NODE": s.size.Memory, "CPU": s.size.MemoryPerCPU, "GPU": s.size.MemoryPerGPU} {
		if megabytes > 0 {
			s.batch.Variables["SLURM_MEM_PER_"+name] = strconv.Itoa(megabytes)
		}
	}
}

var (
	// passedOn lists variables that Slurm exports to a job, but `muster submit` does not. Muster sets
	// no variables of torchrun for a batch script, so the user may well set them.
	passedOn = environ.List{
		"MASTER_ADDR", "MASTER_PORT", "RANK", "WORLD_SIZE", "LOCAL_RANK", "LOCAL_WORLD_SIZE", "NODE_RANK", "SLURM_*", "SHELL", "TERM",
	}
	// ofEnclosingJob lists variables that are dropped inside a job, since they describe that job.
	// The steps of the new job would take its size for their options.
	ofEnclosingJob = append(environ.List{"SLURM_TMPDIR"}, ofAnotherJob...)
)

func (s *submission) readEnvironment() error {
	setting, _ := s.given.Last("export")
	export := slurm.ParseExport(setting.Value, os.LookupEnv)
	variables := map[string]string{}
	if export.All {
		variables = s.exportAll()
	}
	maps.Copy(variables, export.Named)
	maps.DeleteFunc(s.batch.OwnDirs, func(name, _ string) bool { return export.Named[name] != "" })
	if path, isSet := variables["PATH"]; isSet {
		variables["PATH"] = batchnode.WithoutCommands(path) // drops the srun directory of an enclosing job
	}
	if setting.Value != "" { // --export may contain secrets, so it goes into the encrypted environment
		variables["SLURM_EXPORT_ENV"] = setting.Value
	}
	var err error
	s.environment, err = client.NewScriptEnvironment(variables, []byte(s.script.Text))
	if err != nil {
		return withUploadLine(err)
	}
	return nil
}

// exportAll returns the variables of --export=ALL. It also records the submitter's HOME and TMPDIR
// in OwnDirs, which a node uses if it can write there.
func (s *submission) exportAll() map[string]string {
	variables := client.Exportable(os.Environ())
	inJob := os.Getenv("MUSTER_RUN") != ""
	inBatchJob := os.Getenv(slurm.NodeVariable) != ""
	for _, pair := range os.Environ() {
		name, value, _ := strings.Cut(pair, "=")
		describesRank := inJob && !inBatchJob
		describesJob := os.Getenv("SLURM_JOB_ID") != "" && ofEnclosingJob.Has(name)
		if passedOn.Has(name) && !describesRank && !describesJob {
			variables[name] = value
		}
	}
	s.batch.OwnDirs = map[string]string{}
	for _, name := range []string{"HOME", "TMPDIR"} {
		dir := os.Getenv(name)
		endsWithJob := name == "TMPDIR" && inJob && (!inBatchJob || dir == os.Getenv("SLURM_TMPDIR"))
		if filepath.IsAbs(dir) && utf8.ValidString(dir) && !endsWithJob {
			s.batch.OwnDirs[name] = dir
		}
	}
	return variables
}
