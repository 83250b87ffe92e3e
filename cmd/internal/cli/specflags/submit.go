package specflags

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/form"
	"muster/transport/input"
)

// Submit has all flags of `muster submit`.
type Submit struct {
	world        World
	Name, Upload string
	Export       []string
	Wait, DryRun bool
	// Script is the content that Request has read for --store-script, or nil.
	Script []byte
	// Pinned is the script that Request has found without --store-script; the zero value if none.
	Pinned Pin
	// IsSetForJob reports whether the job of a role has a flag, such as --array; nil without a role.
	IsSetForJob func(flag string) bool

	file, array         string
	after, afterAny     []string
	afterFailure        []string
	afterStart          []string
	afterNamesakes      bool
	hold                bool
	begin               string // in RFC 3339
	logFile, errorFile  string
	storeScript         bool
	requeues, maxFailed uint32
}

// PrivateName is the default name of a private job. The usual default would reveal its command.
const PrivateName = "private"

func (f *Submit) Register(cmd *cobra.Command) {
	f.world.Register(cmd)
	flagdef.Text(cmd, &f.Name, "name", "",
		"job name, in which %j is replaced by the job number "+
			"(default: the name of the program, script or job file, followed by the job number)",
		ShortHelp.At(10), basicsHelp.At(10), WholeJob)
	flagdef.Path(cmd, &f.Upload, "upload", "",
		"directory to upload as a snapshot for the program, excluding files that match .gitignore or .musterignore",
		filesHelp.At(30), ShortHelp.At(110))
	flagdef.Exports(cmd, &f.Export, "export", nil,
		"environment variables to pass to the program: ALL, NONE, or a list of NAME and NAME=value items, which may start with ALL "+
			"(default ALL)",
		WholeJob)
	flagdef.Bool(cmd, &f.Wait, "wait", false,
		"print the output of the ranks until the job finishes, and exit with the job's exit code",
		ShortHelp.At(120), basicsHelp.At(30), NotForShell.At(60), CommandLineOnly)
	flagdef.Path(cmd, &f.file, "file,f", "", "job file in YAML or JSON, or - for stdin",
		filesHelp.At(10), NotForShell.At(10), CommandLineOnly)
	flagdef.List(cmd, &f.array, "array,a", "",
		"task indexes for a job array, such as 1,3,5-9:2, or 0-9999%64 to run at most 64 tasks at a time",
		sizeHelp.At(60), ShortHelp.At(80), NotForShell.At(20), WholeJob)
	flagdef.Names(cmd, &f.after, "after", nil, "job or task that must complete successfully before this job starts; may be repeated",
		orderHelp.At(10), ShortHelp.At(90), NotForShell.At(30), WholeJob)
	flagdef.Names(cmd, &f.afterAny, "after-any", nil,
		"job or task that must end, with any outcome, before this job starts; may be repeated",
		orderHelp.At(20), NotForShell.At(40), WholeJob)
	flagdef.Names(cmd, &f.afterFailure, "after-failure", nil,
		"job or task that must end unsuccessfully before this job starts; may be repeated",
		orderHelp.At(23), NotForShell.At(43), WholeJob)
	flagdef.Names(cmd, &f.afterStart, "after-start", nil, "job or task that must start, or end, before this job starts; may be repeated",
		orderHelp.At(24), NotForShell.At(44), WholeJob)
	flagdef.Bool(cmd, &f.afterNamesakes, "after-namesakes", false,
		"start only after your earlier jobs with the same name have ended; "+
			"a trailing number, as in train-7, is ignored when names are compared",
		orderHelp.At(26), NotForShell.At(46), WholeJob)
	flagdef.Bool(cmd, &f.hold, "hold", false, "keep the job out of the queue until you run 'muster release'",
		orderHelp.At(27), NotForShell.At(47), WholeJob)
	flagdef.TextOf(readBegin)(cmd, &f.begin, "begin", "",
		"earliest start, as a duration such as 2h, or a time such as 18:00, tomorrow or 2026-03-01T08:00; "+
			"a time without a zone is local",
		orderHelp.At(28), NotForShell.At(48), WholeJob)
	flagdef.Path(cmd, &f.logFile, "log-file", "",
		"file on the host that receives a copy of the output, such as logs/%x-%r.out: "+
			"%x is the job name, %j the job number, %r the rank, %a the task index",
		filesHelp.At(40), ShortHelp.At(100), NotForShell.At(70))
	flagdef.Path(cmd, &f.errorFile, "error-file", "",
		"file on the host that receives stderr, which then does not go to --log-file; accepts the same patterns",
		filesHelp.At(50), NotForShell.At(73))
	flagdef.Bool(cmd, &f.storeScript, "store-script", false,
		"run a copy of the script from another directory, so that the hosts do not need the file; "+
			"with --store-script=false, hosts run the file as it is when a rank starts (default: the script runs in its directory, as submitted)",
		filesHelp.At(60), NotForShell.At(76))
	flagdef.Uint32(cmd, &f.requeues, "requeue-at-limit", 0,
		"maximum number of times to requeue the job when it reaches its time limit; each requeue resets the limit",
		timeHelp.At(30), NotForShell.At(90))
	flagdef.Uint32(cmd, &f.maxFailed, "max-failed", 0,
		"number of failed tasks after which the array is aborted (default: no limit)",
		failuresHelp.At(70), NotForShell.At(50), WholeJob)
	flagdef.Bool(cmd, &f.DryRun, "dry-run", false, "validate and print the job without submitting it; "+
		"includes your team's defaults if the cluster is reachable",
		CommandLineOnly)
	cmd.Flags().Lookup("cwd").Usage = "working directory of the program " +
		"(default: your current directory, the job file's directory, or the uploaded copy with --upload)"
	cmd.Flags().Lookup("procs").Usage = "total number of ranks (not the number per machine, as it is in 'muster run')"
	base.DescribeDefault(cmd, "procs", "1")
}

// Request checks the flags and the command, and builds the request for a world, without its upload.
func (f *Submit) Request(cmd *cobra.Command, command []string) (*musterv1.UpsertWorldRequest, error) {
	if err := f.checkUsage(cmd, command); err != nil {
		return nil, err
	}
	name, numbered, afterNumber, err := f.splitName(cmd)
	if err != nil {
		return nil, err
	}
	here, err := workingDirectory()
	if err != nil {
		return nil, err
	}
	if f.Upload == "" && !filepath.IsAbs(f.world.program.cwd) {
		f.world.program.cwd = input.Join(here, f.world.program.cwd)
	}
	if f.world.private {
		name = cmp.Or(name, PrivateName)
	}
	name = cmp.Or(name, DefaultName(command, f.world.program.image.name, fsm.MaxPrefixRunes))
	command, script, err := f.takeCommand(cmd, command)
	if err != nil {
		return nil, err
	}
	given := cmd.Flags().Changed
	if !given("procs") && !given("shape") {
		_ = cmd.Flags().Set("procs", "1") // a valid value
	}
	req, err := f.world.Request(cmd, name, command)
	if err != nil {
		return nil, err
	}
	req.Numbered, req.AfterNumber = numbered, afterNumber
	req.Deferral = f.deferral()
	req.Spec.LogFile = f.logFile
	req.Spec.ErrorFile = f.errorFile
	req.Spec.RequeueAtLimit = f.requeues
	warnOfOutputFile(cmd, req.Spec, "--log-file", f.logFile)
	warnOfOutputFile(cmd, req.Spec, "--error-file", f.errorFile)
	exec := req.Spec.Exec
	if !slices.ContainsFunc(exec.Variables, func(v *musterv1.Label) bool { return v.Key == rankenv.SubmitDirVariable }) {
		exec.Variables = append(exec.Variables, &musterv1.Label{Key: rankenv.SubmitDirVariable, Value: here})
	}
	noteExportsBeatenByImage(cmd, f.Export, exec)
	req.Spec.Ulimits = f.Ulimits()
	if f.storeScript {
		exec.Script = script.word
		f.Script = []byte(script.text)
	} else if !given("store-script") {
		f.Pinned = f.scriptToPin(exec, script)
	}
	req.Spec.Environment, err = ExportedEnvironment(f.Export, exec, f.Script)
	return req, err
}

// checkUsage refuses a missing program, empty paths, and flags that need another flag.
func (f *Submit) checkUsage(cmd *cobra.Command, command []string) error {
	given := cmd.Flags().Changed
	hasProgram := cmd.ArgsLenAtDash() == 0 && len(command) > 0
	runsEntryPoint := HasImage(cmd) && len(command) == 0
	switch {
	case !hasProgram && !runsEntryPoint:
		return parse.Usagef("specify the program after --, such as: muster submit --procs 2 -- python3 train.py; " +
			"use --name to name the job")
	case given("upload") && f.Upload == "":
		return parse.Usagef("--upload is empty: specify a directory, such as .")
	case f.world.replace && !given("name"):
		return parse.Usagef("--replace needs --name: without it, each job gets a new name")
	case given("log-file") && f.logFile == "":
		return parse.Usagef("--log-file is empty: specify a file, such as logs/%%x-%%r.out")
	case given("error-file") && f.errorFile == "":
		return parse.Usagef("--error-file is empty: specify a file, such as logs/%%x-%%r.err")
	case given("max-failed"): // an array passes this flag to JobRequest instead
		return parse.Usagef(maxFailedNeedsArray)
	}
	return nil
}

// workingDirectory returns the directory of this process. A spec can store only a name in UTF-8.
func workingDirectory() (string, error) {
	here, err := os.Getwd()
	if err != nil {
		return "", fmt.Errorf("cannot find your working directory: %w; change to one that exists", err)
	}
	if !utf8.ValidString(here) {
		return "", fmt.Errorf("the name of your working directory %q is not UTF-8: rename it, or change to another one", here)
	}
	return here, nil
}

// splitName splits --name at the %j that stands for the job's number. A final "-%j" needs no
// afterNumber.
//
//	--name      name    numbered   afterNumber
//	not given   ""      true       nil
//	train       train   false      nil
//	train-%j    train   true       nil
//	run%j-a     run     true       "-a"
func (f *Submit) splitName(cmd *cobra.Command) (name string, numbered bool, afterNumber *string, err error) {
	name, after, numbered := strings.Cut(f.Name, "%j")
	if stem, ok := strings.CutSuffix(name, "-"); numbered && ok && after == "" {
		name = stem
	} else if numbered {
		afterNumber = &after
	}
	switch {
	case !cmd.Flags().Changed("name"):
		return "", true, nil, nil
	case strings.Contains(name+after, "%"):
		err = parse.Usagef("the name %.80q contains an invalid %% pattern: use only %%j for the number, and only once", f.Name)
	case numbered && name == "":
		err = parse.Usagef("the name %.80q would not begin with a letter: put a word before the number, such as train-%%j", f.Name)
	case numbered && f.world.replace:
		err = parse.Usagef("--replace requires a name without %%j: with %%j, each job gets a new name")
	case numbered && utf8.RuneCountInString(name+after) > fsm.MaxPrefixRunes:
		err = parse.Usagef("the name %.80q is too long: use at most %d characters besides %%j", f.Name, fsm.MaxPrefixRunes)
	default:
		err = base.CheckWorlds(cmd, []string{strings.Replace(f.Name, "%j", "1", 1)})
	}
	return name, numbered, afterNumber, err
}

// warnOfOutputFile warns of output that may not be where the user expects it. pattern is the value
// of the flag.
func warnOfOutputFile(cmd *cobra.Command, spec *musterv1.WorldSpec, flag, pattern string) {
	if pattern == "" {
		return
	}
	isShared := fsm.MaxSize(spec) > 1 && !fsm.LogFileUses(pattern, "%r")
	if isShared && spec.ProcsPerHost == 0 {
		parse.Warn(cmd.ErrOrStderr(), flag+": ranks that are not on the host of rank 0 write to FILE.HOST, "+
			"since two hosts cannot append to one file; add %r for the rank, or keep the ranks together with --procs-per-host")
	}
	if !filepath.IsAbs(pattern) && spec.Exec.WorkingDirectory == "" {
		parse.Warn(cmd.ErrOrStderr(), flag+" is inside the host's copy of --upload, and not in your directory; "+
			"use an absolute path to find the file here")
	}
}

// Ulimits returns the umask and the limits of this process; nil with --export NONE.
func (f *Submit) Ulimits() *musterv1.Ulimits {
	if len(f.Export) == 1 && strings.EqualFold(strings.TrimSpace(f.Export[0]), "NONE") {
		return nil
	}
	return client.OwnUlimits()
}

// ExportedEnvironment returns the environment that --export selects, with the script to store,
// which may be nil. The result is nil if it would have neither.
func ExportedEnvironment(export []string, exec *musterv1.Exec, script []byte) (*musterv1.Environment, error) {
	variables, err := parse.Export(export, os.Environ())
	if err != nil {
		return nil, err
	}
	// Drop the variables that --env and --secret-env override. Otherwise their exported values
	// would reappear when an update removes the overrides.
	for _, v := range exec.GetVariables() {
		delete(variables, v.GetKey())
	}
	for _, v := range exec.GetSecrets() {
		delete(variables, v.GetName())
	}
	environment, err := client.NewEnvironment(variables)
	if err != nil {
		return nil, parse.Usagef("%v; unset such variables, or list the ones that you need with --export", err)
	}
	if script == nil {
		return environment, nil
	}
	environment, err = client.NewScriptEnvironment(variables, script)
	if err != nil {
		return nil, parse.Usagef("--store-script: %v", err)
	}
	return environment, nil
}

// Check refuses an upload that is no directory, and applies the checks that a server makes before
// it consults its state.
func (f *Submit) Check(req *musterv1.UpsertWorldRequest) error {
	if info, err := os.Stat(f.Upload); f.Upload != "" && (err != nil || !info.IsDir()) {
		return parse.Usagef("--upload %.200q: there is no such directory; specify one that exists", f.Upload)
	}
	err := CheckForm(req)
	if refusal := client.RefusalOf(err); refusal != nil {
		return parse.Usagef("%s: %s", cmp.Or(flagOfField[refusal.GetField()], refusal.GetField()), RefusalText(refusal))
	}
	return err
}

// CheckForm returns the refusal that a server would make before it consults its state.
func CheckForm(req *musterv1.UpsertWorldRequest) error {
	req = proto.CloneOf(req)
	req.Meta = &musterv1.RequestMeta{Id: make([]byte, 16)} // a stand-in for the id that the client adds
	return form.Check(req)
}

// flagOfField maps the field in a refusal of form.Check to the flag that the user must correct.
var flagOfField = map[string]string{
	"labels": "--label", "spec.on": "--on", "spec.same": "--same", "spec.notify": "--notify", "spec.shape": "--shape or --procs",
	"spec.exec.variables": "--env", "spec.exec.secrets": "--secret-env", "spec.exec.working_directory": "--cwd",
	"spec.exec.devices_per_proc": "--devices", "spec.exec.program": "the program", "spec.exec.args": "the command",
	"spec.log_file": "--log-file", "spec.error_file": "--error-file", "spec.hosts": "--hosts", "spec.avoid_hosts": "--avoid-hosts",
	"spec.exec.image.name": "--image", "spec.exec.image.mounts": "--mount",
	"spec.exec.image.mounts.source": "--mount", "spec.exec.image.mounts.target": "--mount",
}
