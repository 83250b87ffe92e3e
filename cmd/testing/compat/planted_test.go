package compat

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A plant is an edit of all source files with an extension. It finds its place by content, so that
// it still applies after a file has moved.
type plant struct {
	extension, pattern, replacement string
	// reports has, by guard, a pattern of the breaks that it must name. A compatible change has none.
	reports map[string]string
}

func by(guard, report string) map[string]string { return map[string]string{guard: report} }

var plants = map[string]plant{
	"a renumbered field":     {".proto", `uint32 slots = 1;`, `uint32 slots = 999;`, by("protocol", `"slots" on message "HostSpec"`)},
	"a stored field":         {".proto", `(uint32 machine_version) = 3;`, `$1 = 999;`, by("protocol", `snapshot.proto.*"machine_version"`)},
	"another JSON name":      {".proto", `(uint32 used_slots = 9);`, `$1 [json_name = "busy"];`, by("protocol", `"usedSlots" to "busy"`)},
	"another type":           {".proto", `uint64 (used_slots = 6)`, `string $1`, by("protocol", `"used_slots".*"uint64" to "string"`)},
	"a removed method":       {".proto", `rpc Explain\(.*`, ``, by("protocol", `RPC "Explain"`)},
	"a field of jobs":        {".proto", `uint32 at_once = 2;`, `uint32 at_once = 999;`, by("protocol", `"at_once" on message "Array"`)},
	"a field of the history": {".proto", `PastJob past_job = 360;`, `PastJob past_job = 999;`, by("protocol", `"past_job" on message "Record"`)},
	"a field of accounts":    {".proto", `Ledger ledger = 470;`, `Ledger ledger = 999;`, by("protocol", `"ledger" on message "WorldRecord"`)},
	"a field of totals":      {".proto", `string submitter = 510;`, `string submitter = 999;`, by("protocol", `"submitter" on message "Totals"`)},
	"a field for backfill":   {".proto", `bool is_backfill = 600;`, `bool is_backfill = 999;`, by("protocol", `"is_backfill" on message`)},
	"a field of holds":       {".proto", `bool on_start = 711;`, `bool on_start = 999;`, by("protocol", `"on_start" on message`)},
	"a field of Unix logins": {".proto", `bool may_vouch = 762;`, `bool may_vouch = 999;`, by("protocol", `"may_vouch" on message`)},

	"a function of client":   {".go", `\bLoginsPath\b`, `PlantedPath`, by("go", `transport/client\.LoginsPath: removed`)},
	"a function of id":       {".go", `\bFormatRuns\b`, `PlantedRuns`, by("go", `fsm/id\.FormatRuns: removed`)},
	"a function for jobs":    {".go", `\bWaitAddress\b`, `PlantedAddress`, by("go", `WaitAddress: removed`)},
	"a function for events":  {".go", `(func |client\.)RanksOf\(e`, `${1}PlantedRanksOf(e`, by("go", `client\.RanksOf: removed`)},
	"image.Pin":              {".go", `(func |image\.)Pin\(c`, `${1}Planted(c`, by("go", `transport/image\.Pin: removed`)},
	"a method of mustertest": {".go", `(Cluster\) )KillLeader\(`, `${1}Planted(`, by("go", `mustertest\.\(\*Cluster\)\.KillLeader: removed`)},

	"a renamed command":   {".go", `(Use: +)"migrate-log"`, `$1"planted"`, by("commands", `^muster server migrate-log`)},
	"a renamed flag":      {".go", `"quiet-ranks"`, `"planted"`, by("commands", `^muster run: --quiet-ranks string$`)},
	"a changed shorthand": {".go", `"follow,f"`, `"follow,F"`, by("commands", `^muster (logs|cluster log): -f bool$`)},
	"a flag of another type": {
		".go", `flagdef\.Bool\(.*"include-uncommitted".*`, `cmd.Flags().String("include-uncommitted", "", "planted")`,
		by("commands", `^muster server recover: --include-uncommitted bool$`),
	},
	"a renamed setting": {".go", `"world-events"`, `"planted-events"`, map[string]string{
		"commands": `^muster (dev|server): --world-events uint$`,
		"options":  `^(setting world-events|config key world-events|server variable MUSTER_WORLD_EVENTS)$`,
	}},
	"a flag of exec": {".go", `"parallel"`, `"planted"`, by("commands", `^muster exec: --parallel `)},
	"a setting of preemption": {".go", `"preempt-wait"`, `"planted-wait"`, map[string]string{
		"commands": `^muster (dev|server): --preempt-wait duration$`,
		"options":  `^(setting preempt-wait|config key preempt-wait|server variable MUSTER_PREEMPT_WAIT)$`,
	}},
	"a flag for GPUs": {".go", `"avoid-busy-gpus"`, `"planted-gpus"`, by("commands", `: --avoid-busy-gpus bool$`)},
	"the setting of promotion": {".go", `"promote-after"`, `"planted-after"`, map[string]string{
		"commands": `^muster (dev|server): --promote-after duration$`,
		"options":  `^(setting promote-after|config key promote-after|server variable MUSTER_PROMOTE_AFTER)$`,
	}},
	"a flag of stats":     {".go", `(&s\.last, )"last"`, `$1"planted"`, by("commands", `^muster stats: --last duration$`)},
	"an option of Pyxis":  {".go", ` no-container-remap-root `, ` `, by("commands", `^muster (salloc|sbatch|srun): --no-container-remap-root bool$`)},
	"an option of salloc": {".go", `(wait-all-nodes=) no-bell`, `$1`, by("commands", `^muster salloc: --no-bell bool$`)},
	"a flag for pinning":  {".go", `"pin-cpus"`, `"planted-cpus"`, by("commands", `^muster host: --pin-cpus bool$`)},
	"the rate of mail": {".go", `"mail-rate"`, `"planted-rate"`, map[string]string{
		"commands": `^muster server: --mail-rate uint16$`,
		"options":  `^(config key mail-rate|server variable MUSTER_MAIL_RATE)$`,
	}},
	"a flag for Unix logins": {".go", `"unix-user"`, `"planted-user"`, by("commands", `^muster access add: --unix-user string$`)},
	"a flag of allowances":   {".go", `(&f\.remove, )"remove"(.*allowance)`, `$1"planted"$2`, by("commands", `^muster team allow: --remove bool$`)},

	"a key of a struct": {".go", `json:"commonRules"`, `json:"planted"`, by("json", `^muster cluster upgrade-check: .commonRules number$`)},
	"a key of a map":    {".go", `"endedProcs"`, `"planted"`, by("json", `^muster state restore --plan: .endedProcs number$`)},
	"a key's type":      {".go", `json:"per_second"`, `json:"per_second,string"`, by("json", `^muster bench \w+: .per_second number$`)},
	"a key of an event": {".go", `"rank_list"`, `"planted"`, by("json", `^(webhook|muster watch[^:]*): .*rank_list string$`)},
	"other keys of protobuf": {
		".go", `(?s)(EmitDefaultValues: true)(\}.{0,200}prefixes\[)`, `$1, UseProtoNames: true$2`, by("json", `^muster state inspect: .*[A-Z]`),
	},
	"a key of a job's logs": {".go", `json:"page"`, `json:"planted"`, by("json", `^muster (logs|submit --wait) of a job: \.page`)},
	"a column of usage":     {".go", `"lost_gpu_hours"`, `"planted"`, by("json", `column 5 is lost_gpu_hours$`)},
	"a column for GPUs":     {".go", `"gpu_busy_percent"`, `"planted"`, by("json", `column 7 is gpu_busy_percent$`)},
	"a key of pin-image":    {".go", `json:"credentials,`, `json:"planted,`, by("json", `^muster pin-image: \.credentials string$`)},
	"a column of stats":     {".go", `"gpu_percent"`, `"planted"`, by("json", `^muster stats live -o csv: column \d+ is gpu_percent`)},

	"a key of job files": {".go", `"notify", "", NotifyUsage`, `$0, CommandLineOnly`, by("job-files", `^(top|role) key notify$`)},
	"a meaning in job files": {".go", `role.MinReplicas, err =`, `_, err =`, map[string]string{
		"job-files": `\.minReplicas = 2$`, "json": `\.minReplicas number$`,
	}},
	"the meaning of log-file": {".go", `(Spec\.LogFile = )f\.logFile`, `${1}""`, by("job-files", `\.logFile = `)},
	"the meaning of whole-hosts": { // The guard of JSON needs the flag alone, to make a job wait.
		".go", `spec\.WholeHosts = f\.whole`, `$0 && len(f.only) == 0`, by("job-files", `\.wholeHosts = true$`),
	},
	"the meaning of after-start": {".go", `OnStart: flag == "after-start"`, `OnStart: false`, by("job-files", `\.onStart = true$`)},

	"a changed exit code":      {".go", `(?m)(xit\w+ += )93$`, `${1}94`, by("exit-codes", `: 93$`)},
	"the code of a time limit": {".go", `(?m)(xit\w+ += )124$`, `${1}125`, by("exit-codes", `time limit is reached: 124$`)},
	"the code of a shell":      {".go", `(?s)ExitUsage(, errors.New\(\s+"cannot open a shell)`, `ExitTimeout$1`, by("exit-codes", `no terminal: 2$`)},
	"the code of requeue": {
		".go", `parse\.Usagef\("give a job: only.*`, `os.NewSyscallError($0.Error(), os.ErrInvalid)`,
		by("exit-codes", `^requeue: no job is named: 2$`),
	},
	"a code of sbatch": {".go", `(!isOwnCode \{\s+return) 1`, `$1 9`, by("exit-codes", `^sbatch --wait: .* signal 9: 1$`)},

	"a dropped variable":      {".go", `"ROLE_RANK":.*`, ``, by("variables", ` gets ROLE_RANK=`)},
	"another value":           {".go", `("GROUP_RANK": +).*`, `$1"0",`, by("variables", `^rank 5 of 2x3 .*gets GROUP_RANK=1$`)},
	"a variable of Slurm":     {".go", `"SLURM_RESTART_COUNT"`, `"PLANTED"`, by("variables", `^muster reads SLURM_RESTART_COUNT$`)},
	"a variable of the SDK":   {".go", `Getenv\("MUSTER_PROGRESS"\)`, `Getenv("PLANTED")`, by("variables", `SDK reads MUSTER_PROGRESS$`)},
	"a variable of arrays":    {".go", `"MUSTER_ARRAY_INDEX"`, `"PLANTED"`, by("variables", `gets MUSTER_ARRAY_INDEX(=7)?$`)},
	"the order of GPUs":       {".go", `"PCI_BUS_ID"`, `"PLANTED"`, by("variables", `CUDA_DEVICE_ORDER=PCI_BUS_ID$`)},
	"a variable of steps":     {".go", `"SLURM_TOPOLOGY_ADDR"`, `"PLANTED"`, by("variables", ` gets SLURM_TOPOLOGY_ADDR$`)},
	"a variable of srun":      {".go", ` SLURM_WAIT:wait`, ``, by("variables", `^muster srun reads SLURM_WAIT$`)},
	"a variable of sbatch":    {".go", ` TIMELIMIT:time`, ``, by("variables", `^muster \w+ reads (SALLOC|SBATCH|SLURM)_TIMELIMIT$`)},
	"a variable of workers":   {".go", `"MUSTER_LOCAL_RANK"`, `"PLANTED_RANK"`, by("variables", ` gets MUSTER_LOCAL_RANK=0$`)},
	"a variable of salloc":    {".go", ` KILL_CMD:kill-command`, ``, by("variables", `^muster salloc reads SALLOC_KILL_CMD$`)},
	"a variable of enroot":    {".go", `"ENROOT_CONFIG_PATH"`, `"PLANTED"`, by("variables", `^muster reads ENROOT_CONFIG_PATH$`)},
	"a variable for GPU jobs": {".go", `(cpus-per-task) cpus-per-gpu (gpus)`, `$1 $2`, by("variables", ` gets SLURM_CPUS_PER_GPU$`)},

	"a renamed metric":      {".go", `"muster_raft_term"`, `"muster_planted"`, by("metrics", `^muster_raft_term gauge$`)},
	"a metric's type":       {".go", `("muster_sessions", )gauge`, `${1}counter`, by("metrics", `^muster_sessions gauge$`)},
	"a renamed label":       {".go", `\[\]string\{"follower"\}`, `[]string{"planted"}`, by("metrics", `_contact_seconds\{follower\}$`)},
	"a metric of teams":     {".go", `"muster_team_amount"`, `"muster_team_planted"`, by("metrics", `^muster_team_amount`)},
	"a metric of GPUs":      {".go", `"muster_host_gpu_faults_total"`, `"muster_planted_total"`, by("metrics", `^muster_host_gpu_faults_total`)},
	"a label of slow ranks": {".go", `(slow_rank_cost_ratio", .*)"host"`, `$1"planted"`, by("metrics", `^muster_state_slow_rank_cost_ratio\{host\}$`)},
	"a label of trouble":    {".go", `(job_trouble", .*)"owner"`, `$1"planted"`, by("metrics", `^muster_job_trouble\{owner\}$`)},
	"a metric of repairs":   {".go", `"muster_node_log_in_doubt"`, `"muster_planted_doubt"`, by("metrics", `^muster_node_log_in_doubt`)},

	"a removed route":        {".go", `"POST /logout"`, `"POST /planted"`, by("routes", `^POST /logout$`)},
	"an unserved method":     {".go", `(Service\) )Ranks\(`, `${1}Planted(`, by("routes", `^(gRPC|POST) /muster.v1.SystemService/Ranks$`)},
	"a method for uploads":   {".go", `(Service\) )HeldArchives\(`, `${1}Planted(`, by("routes", `ArchiveService/HeldArchives$`)},
	"the route of the log":   {".go", `"GET /debug/log"`, `"GET /debug/planted"`, by("routes", `^GET /debug/log$`)},
	"a method for forecasts": {".go", `(Service\) )ForecastJob\(`, `${1}Planted(`, by("routes", `JobService/ForecastJob$`)},

	"a removed Python name":       {".py", `\bstopping\b`, `planted`, by("python", `^muster\.(Member\.)?stopping`)},
	"a renamed parameter":         {".py", `\btoken_file\b`, `planted`, by("python", `^muster\.Client\(token_file\)`)},
	"a required parameter":        {".py", `def status\(self`, `$0, planted`, by("python", `^muster\.Client\.status\(\) needs at most 0`)},
	"a variable of Python":        {".py", `"NODE_RANK"`, `"PLANTED"`, by("python", `^muster\.node_rank\(\) reads NODE_RANK$`)},
	"a Python name for jobs":      {".py", `\bsubmit_job\b`, `planted_job`, by("python", `^muster\.Client\.submit_job`)},
	"a Python name for cancels":   {".py", `\bcancel_jobs\b`, `planted_jobs`, by("python", `^muster\.Client\.cancel_jobs`)},
	"a Python exception":          {".py", `\bImageError\b`, `PlantedError`, by("python", `^muster\.ImageError`)},
	"a setting for Hydra":         {".py", `\barray_parallelism\b`, `planted`, by("python", `^hydra\.launcher\.array_parallelism`)},
	"a Python parameter of teams": {".py", `\bdefault_cpus_per_gpu\b`, `planted_cpus`, by("python", `set_team\(default_cpus_per_gpu\)`)},
	"a Python name for holds":     {".py", `def hold\(`, `def planted_hold(`, by("python", `^muster\.\w+\.hold\b`)},

	// These changes are compatible.
	"a new field":                 {".proto", `message HostSpec \{`, `$0 string planted = 998;`, nil},
	"an alias":                    {".go", `Use: +"whoami",`, `Use: "planted", Aliases: []string{"whoami"}, Hidden: true,`, nil},
	"a hidden flag":               {".go", `flagdef\.Bool\(.*"take-over".*`, `$0; _ = cmd.Flags().MarkHidden("take-over")`, nil},
	"an optional parameter":       {".py", `def run_again\(self, world: str \| int`, `$0, planted: int = 0`, nil},
	"an unpromised name of image": {".go", `\bParseMount\b`, `PlantedMount`, nil},
}

// TestPlantedBreaks builds one copy of the tree with all plants. Each guard must name its breaks,
// and nothing else.
func TestPlantedBreaks(t *testing.T) {
	t.Parallel()
	toolsDir(t)
	p := build(t, plantedTree(t))
	for _, g := range guards {
		t.Run(g.name, func(t *testing.T) {
			t.Parallel()
			requirePlanted(t, g.name, g.check(t, p))
		})
	}
	for _, c := range comparisons {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			requirePlanted(t, c.name, c.check(t, p))
		})
	}
}

func requirePlanted(t *testing.T, guard string, failures []*failure) {
	require.NotEmpty(t, failures, "the guard has found none of the planted breaks")
	var breaks []string
	for _, f := range failures {
		breaks = append(breaks, f.breaks...)
	}
	others := slices.Clone(breaks)
	for name, p := range plants {
		if pattern, ok := p.reports[guard]; ok {
			report := regexp.MustCompile(pattern)
			assert.True(t, slices.ContainsFunc(breaks, report.MatchString), "the guard has missed %s; it reports %v", name, failures)
			others = slices.DeleteFunc(others, report.MatchString)
		}
	}
	assert.Empty(t, others, "the guard reports what no plant has broken")
}

// plantedTree returns a copy of what a build needs, with all plants.
func plantedTree(t *testing.T) string {
	dir, tree, planted := t.TempDir(), os.DirFS("../../.."), map[string]bool{}
	patterns := map[string]*regexp.Regexp{}
	for name, p := range plants {
		patterns[name] = regexp.MustCompile(p.pattern)
	}
	require.NoError(t, fs.WalkDir(tree, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if isHidden := path != "." && strings.HasPrefix(entry.Name(), "."); entry.IsDir() && (isHidden || entry.Name() == "testdata") {
			return fs.SkipDir
		}
		if entry.IsDir() {
			return os.MkdirAll(filepath.Join(dir, path), 0o777)
		}
		if !entry.Type().IsRegular() || path == "muster" || path == ".git" || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		content, err := fs.ReadFile(tree, path)
		if err != nil {
			return err
		}
		for name, p := range plants {
			if filepath.Ext(path) == p.extension && !strings.HasSuffix(path, ".pb.go") && patterns[name].Match(content) {
				content, planted[name] = patterns[name].ReplaceAll(content, []byte(p.replacement)), true
			}
		}
		return os.WriteFile(filepath.Join(dir, path), content, 0o666)
	}))
	for name, p := range plants {
		require.True(t, planted[name], "cannot plant %s: no file matches %s; adapt the plant to the source", name, p.pattern)
	}
	return dir
}
