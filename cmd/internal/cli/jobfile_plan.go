package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	// onlyRole is the name of the role of a job that names none.
	onlyRole = "main"
	// restartJob is the value of on-failure that only jobs have.
	restartJob = "restart-job"
)

// A jobPlan is a checked job.
type jobPlan struct {
	// request lacks the uploads.
	request *musterv1.SubmitJobRequest
	// uploads has the directory of each role, which may be empty.
	uploads []string
	// flags has the values of the whole job.
	flags *submitFlags
}

// plan returns the job of the file, whose top the command line overrides. Warnings go to log.
func (file *jobFile) plan(commandLine jobValues, log io.Writer) (*jobPlan, error) {
	top := commandLine.over(file.top.over(jobValues{}))
	flags, cmd, err := top.asFlags(log)
	if err != nil {
		return nil, err
	}
	spec := &musterv1.JobSpec{Job: flags.name, Primary: singleItems("primary", top["primary"].texts)}
	plan := &jobPlan{request: &musterv1.SubmitJobRequest{Spec: spec, Numbered: flags.name == "", ReplaceEnded: flags.replace}, flags: flags}
	if err := flags.applyToJob(cmd, top, spec); err != nil {
		return nil, err
	}
	defaults := maps.Clone(top)
	maps.DeleteFunc(defaults, func(name string, _ jobValue) bool { return slices.Contains(wholeJobKeys, name) })
	roles := slices.Clone(file.roles)
	if len(roles) == 0 {
		roles = []jobRole{{Place: file.Place, name: onlyRole}}
	}
	for i := range roles {
		roles[i].values = roles[i].values.over(defaults)
		role, upload, err := roles[i].spec(file.dir, log)
		if err != nil {
			return nil, err
		}
		spec.Roles, plan.uploads = append(spec.Roles, role), append(plan.uploads, upload)
	}
	spec.Job = cmp.Or(spec.Job, file.defaultName(roles))
	named := proto.CloneOf(spec)
	if plan.request.Numbered {
		named.Job += "-1" // the least that the cluster adds
	}
	if refusal := fsm.ValidateJob(named); refusal != nil {
		return nil, placeOfField(refusal.GetField(), top, roles, file.Place).Errorf("%s", refusalText(refusal))
	}
	var overriding *musterv1.Exec // a variable that one role overrides is still there for the others
	if len(roles) == 1 {
		overriding = spec.Roles[0].World.Exec
	}
	if spec.Environment, err = exportedEnvironment(flags.export, overriding); err != nil {
		return nil, top["export"].Errorf("%w", err)
	}
	return plan, nil
}

// applyToJob checks the flags that apply to a whole job, and adds them to its spec.
func (f *submitFlags) applyToJob(cmd *cobra.Command, top jobValues, spec *musterv1.JobSpec) (err error) {
	given := cmd.Flags().Changed
	if f.replace && !given("name") {
		return top["replace"].Errorf("--replace needs --name: without it, each job gets a new name")
	}
	if err := checkWorlds(cmd, []string{f.name}); given("name") && err != nil {
		return top["name"].Errorf("--name: %w", err)
	}
	if given("array") {
		if spec.Array, err = parse.Array(f.array); err != nil {
			return top["array"].Errorf("%w", err)
		}
	}
	depend := func(flag string, names []string, anyEnd bool) error {
		if err := checkWorlds(cmd, names); err != nil {
			return top[flag].Errorf("--%s: %w", flag, err)
		}
		for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
			spec.After = append(spec.After, &musterv1.Dependency{Name: name, AnyEnd: anyEnd})
		}
		return nil
	}
	return cmp.Or(depend("after", f.after, false), depend("after-any", f.afterAny, true))
}

// defaultName returns the name of a job before its number. It leaves room for the names of worlds.
func (file *jobFile) defaultName(roles []jobRole) string {
	const maxRunes = 24
	command := roles[0].values["command"]
	switch {
	case file.stem != "":
		return parse.NameOfCommand([]string{file.stem}, maxRunes)
	case command.File == "":
		return parse.NameOfCommand(command.texts, maxRunes)
	}
	return "job"
}

// spec returns a role with all its values, and the directory to upload for it.
func (r jobRole) spec(dir string, log io.Writer) (role *musterv1.RoleSpec, upload string, err error) {
	role = &musterv1.RoleSpec{Name: r.name}
	if err := r.applyOwnKeys(role); err != nil {
		return nil, "", err
	}
	values := maps.Clone(r.values)
	delete(values, "after")
	values["export"] = jobValue{texts: []string{"NONE"}} // the job has the environment
	f, cmd, err := values.asFlags(log)
	if err != nil {
		return nil, "", err
	}
	if f.onFailure == restartJob {
		f.onFailure, role.JobRestarts = "", f.restart.maxRestarts
		if f.restart.restart == "never" {
			cmd.Flag("max-restarts").Changed = false // it is only the budget of the job
		}
	} else if _, err := parse.OnFailure(f.onFailure); err != nil {
		return nil, "", values["on-failure"].Errorf("--on-failure %.80q: give stop, keep or %s", f.onFailure, restartJob)
	}
	f.resolvePaths(values, dir)
	req, err := f.request(cmd, values["command"].texts)
	if err == nil {
		err = cmp.Or(checkUploadDirectory(f.upload), checkForm(req))
	}
	if err != nil {
		return nil, "", r.explain(values.placeOf(err, r.Place), err)
	}
	role.World, role.Labels = req.Spec, req.Labels
	role.World.World = ""
	return role, f.upload, nil
}

// explain adds the place and the role to an error.
func (r jobRole) explain(at parse.Place, err error) error {
	if r.Line == 0 { // the job names no roles
		return at.Errorf("%w", err)
	}
	return at.Errorf("role %.80q: %w", r.name, err)
}

// applyOwnKeys checks the keys that are no flags, and adds them to a spec.
func (r jobRole) applyOwnKeys(role *musterv1.RoleSpec) (err error) {
	switch command, ok := r.values["command"]; {
	case !ok:
		return r.explain(r.Place, errors.New(`the command is missing; give one, such as "command: python3 train.py"`))
	case len(command.texts) == 0 || strings.TrimSpace(command.texts[0]) == "":
		return r.explain(command.Place, errors.New("the command is empty; give a program with its arguments"))
	}
	count := func(key string, least int64) (*uint32, error) {
		value, ok := r.values[key]
		if !ok {
			return nil, nil
		}
		clean, _, err := parse.IntegerReader(least, fsm.MaxReplicas)(value.texts[0])
		if err != nil {
			return nil, value.Errorf("%s %.80q: %w", key, value.texts[0], err)
		}
		n, err := strconv.ParseUint(clean, 10, 32)
		return new(uint32(n)), err
	}
	replicas, err := count("replicas", 1)
	if err != nil {
		return err
	}
	if replicas != nil {
		role.Replicas = *replicas
	}
	if role.MinReplicas, err = count("min-replicas", 0); err != nil {
		return err
	}
	after := r.values["after"]
	for _, text := range after.texts {
		name, state, hasState := strings.Cut(text, "=")
		until := roleStates[parse.Word(state)]
		if !hasState {
			until = musterv1.RoleCondition_UNTIL_COMPLETED
		} else if until == 0 {
			return r.explain(after.Place, fmt.Errorf("after %.80q: %.80q is no state; give live or completed", name, state))
		}
		role.After = append(role.After, &musterv1.RoleCondition{Role: name, Until: until})
	}
	return nil
}

var roleStates = map[string]musterv1.RoleCondition_Until{
	"live": musterv1.RoleCondition_UNTIL_LIVE, "completed": musterv1.RoleCondition_UNTIL_COMPLETED,
}

// resolvePaths makes the paths of a file relative to its directory. That is also where programs
// start by default.
func (f *submitFlags) resolvePaths(values jobValues, dir string) {
	if dir == "" {
		return
	}
	if f.upload != "" && values["upload"].File != "" && !filepath.IsAbs(f.upload) {
		f.upload = filepath.Join(dir, f.upload)
	}
	cwd, hasCwd := values["cwd"]
	if isTyped := hasCwd && cwd.File == ""; f.upload == "" && !isTyped && !filepath.IsAbs(f.program.cwd) {
		f.program.cwd = filepath.Join(dir, f.program.cwd)
	}
}

// jobField matches the field of a refusal, with the index of its role.
var jobField = regexp.MustCompile(`^spec\.(?:roles\[(\d+)\]\.(?:world\.exec\.)?)?(\w+)`)

// keyOfField has the fields of a job whose keys have other names.
var keyOfField = map[string]string{"job": "name", "args": "command", "variables": "env"}

// placeOfField returns the place at which a field of a job is written.
func placeOfField(field string, values jobValues, roles []jobRole, at parse.Place) parse.Place {
	match := jobField.FindStringSubmatch(field)
	if match == nil {
		return at
	}
	if i, err := strconv.Atoi(match[1]); err == nil && i < len(roles) {
		values, at = roles[i].values, roles[i].Place
	}
	if value, ok := values[cmp.Or(keyOfField[match[2]], parse.OptionName(match[2]))]; ok {
		return value.Place
	}
	return at
}

// refusalText returns the message of a refusal without its field, which users do not know.
func refusalText(refusal *musterv1.Refusal) string {
	return strings.TrimPrefix(refusal.GetMessage(), refusal.GetField()+": ")
}
