package jobfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/form"
)

// onlyRole is the name of the role of a job that names none.
const onlyRole = "main"

// A Plan is a checked job.
type Plan struct {
	// Request lacks the uploads.
	Request *musterv1.SubmitJobRequest
	// Uploads has the directory to upload for each role, or "" if the role uploads nothing.
	Uploads []string
	// Pins has the script of each role, which the request lacks too.
	Pins []specflags.Pin
	// Flags has the values of the whole job.
	Flags *specflags.Submit
}

// Load returns the job of a submit command, which has parsed commandLine. command is the program
// after --. Without --file, the command line is the top of an empty file. Warnings go to log.
func Load(cmd *cobra.Command, commandLine, command []string, log io.Writer) (_ *Plan, err error) {
	file := &jobFile{}
	if path := cmd.Flag("file"); path.Changed {
		file, err = readJobFile(path.Value.String(), cmd.InOrStdin())
		if err != nil {
			return nil, err
		}
	}
	values := commandLineValues(cmd, commandLine)
	if len(command) > 0 {
		values["command"] = jobValue{texts: command}
	}
	return file.plan(values, log)
}

// plan returns the job of the file, whose top the command line overrides. Warnings go to log.
func (file *jobFile) plan(commandLine jobValues, log io.Writer) (*Plan, error) {
	top := commandLine.over(file.top.over(jobValues{})) // the inner call drops the file's null keys
	flags, cmd, err := top.asFlags(log)
	if err != nil {
		return nil, err
	}
	request, err := flags.JobRequest(cmd, func(flag string) parse.Place { return top[flag].Place })
	if err != nil {
		return nil, err
	}
	plan := &Plan{Request: request, Flags: flags}
	spec := request.Spec
	spec.Primary = singleItems("primary", top["primary"].texts)
	roles := file.rolesWithDefaults(top)
	for i := range roles {
		roles[i].isSetForJob = cmd.Flags().Changed
	}
	typedMounts := singleItems("mount", commandLine["mount"].texts)
	script, err := plan.addRoles(roles, file.dir, typedMounts, log)
	if err != nil {
		return nil, err
	}
	if flags.IsPrivate() {
		spec.Job = cmp.Or(spec.Job, specflags.PrivateName)
	}
	spec.Job = cmp.Or(spec.Job, file.defaultName(roles, spec.Roles[0].World.Exec.Image))
	if refusal := validate(request); refusal != nil {
		return nil, placeOfField(refusal.GetField(), top, roles, file.Place).Errorf("%s", specflags.RefusalText(refusal))
	}
	for _, role := range spec.Roles {
		if role.World.Exec.Image != nil {
			specflags.NoteExportsInImage(log, flags.Export)
			break
		}
	}
	var overriding *musterv1.Exec // a variable that one role overrides is still there for the others
	if len(roles) == 1 {
		overriding = spec.Roles[0].World.Exec
	}
	spec.Environment, err = specflags.ExportedEnvironment(flags.Export, overriding, script)
	if err != nil {
		return nil, top["export"].Errorf("%w", err)
	}
	return plan, nil
}

// rolesWithDefaults returns at least one role, each with the values that it inherits from top.
func (file *jobFile) rolesWithDefaults(top jobValues) []jobRole {
	defaults := maps.Clone(top)
	maps.DeleteFunc(defaults, func(name string, _ jobValue) bool { return topKeys()[name].isWholeJob })
	roles := slices.Clone(file.roles)
	if len(roles) == 0 {
		roles = []jobRole{{Place: file.Place, name: onlyRole}}
	}
	for i := range roles {
		roles[i].values = roles[i].values.over(defaults)
	}
	return roles
}

// addRoles checks the roles and adds them to the plan. It returns the script to store, or nil.
func (p *Plan) addRoles(roles []jobRole, dir string, typedMounts []string, log io.Writer) (script []byte, _ error) {
	ulimits := p.Flags.Ulimits()
	for _, written := range roles {
		role, flags, err := written.spec(dir, typedMounts, log)
		if err != nil {
			return nil, err
		}
		script, err = written.sharedScript(script, flags.Script)
		if err != nil {
			return nil, err
		}
		role.World.Ulimits = ulimits
		role.World.Private = p.Flags.IsPrivate()
		p.Request.Spec.Roles = append(p.Request.Spec.Roles, role)
		p.Uploads = append(p.Uploads, flags.Upload)
		p.Pins = append(p.Pins, flags.Pinned)
	}
	return script, nil
}

// validate applies the servers' checks of a whole job, so that an error can name its line.
func validate(request *musterv1.SubmitJobRequest) *musterv1.Refusal {
	named := proto.CloneOf(request.Spec)
	if request.Numbered {
		named.Job = fsm.NumberedName(named.Job, "1", request.AfterNumber) // the shortest number that it can get
	}
	if refusal := fsm.ValidateJob(named); refusal != nil {
		return refusal
	}
	return client.RefusalOf(form.LogFilesOfJob(request.Spec))
}

// sharedScript returns the stored script of a job after a further role has added its own. Both may
// be nil. A job has one environment for all roles, and so at most one script.
func (r jobRole) sharedScript(shared, own []byte) ([]byte, error) {
	switch {
	case own == nil:
		return shared, nil
	case shared != nil && !bytes.Equal(shared, own):
		return nil, r.explain(r.values["store-script"].Place,
			errors.New("store-script: a job stores only one script, and an earlier role has a different one; use upload"))
	}
	return own, nil
}

// defaultName returns the name of a job before its number. It leaves room for the names of worlds.
func (file *jobFile) defaultName(roles []jobRole, image *musterv1.Image) string {
	const maxRunes = 24
	command := roles[0].values["command"]
	switch {
	case file.stem != "":
		return parse.NameOfCommand([]string{file.stem}, maxRunes)
	case command.File == "": // the command is not from the file
		return specflags.DefaultName(command.texts, image.GetName(), maxRunes)
	}
	return "job"
}

// spec checks the values of a role, and returns its spec and the flags that have parsed the values.
func (r jobRole) spec(
	dir string, typedMounts []string, log io.Writer,
) (role *musterv1.RoleSpec, _ *specflags.Submit, err error) {
	role = &musterv1.RoleSpec{Name: r.name}
	if err := r.applyOwnKeys(role); err != nil {
		return nil, nil, err
	}
	values := maps.Clone(r.values)
	delete(values, "after")                              // in a role it names other roles, unlike the flag
	values["export"] = jobValue{texts: []string{"NONE"}} // the job has the environment
	f, cmd, err := values.asFlags(log)
	if err != nil {
		return nil, nil, err
	}
	if err := f.TakeJobRestarts(); err != nil {
		return nil, nil, values["on-failure"].Errorf("%w", err)
	}
	if dir != "" {
		f.ResolvePaths(dir, values.isTyped, typedMounts)
	}
	f.IsSetForJob = r.isSetForJob
	req, err := f.Request(cmd, values["command"].texts)
	if err == nil {
		err = f.Check(req)
	}
	if err != nil {
		return nil, nil, r.explain(values.placeOf(err, r.Place), err)
	}
	role.World, role.Labels = req.Spec, req.Labels
	role.World.World = ""
	role.World.Environment = nil
	role.JobRestarts, role.JobRestart = f.JobRestarts()
	return role, f, nil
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
	_, hasImage := r.values["image"]
	switch command, ok := r.values["command"]; {
	case !ok && hasImage: // its entry point runs
	case !ok:
		return r.explain(r.Place, errors.New(`the command is missing; specify one, such as "command: python3 train.py"`))
	case len(command.texts) == 0 || strings.TrimSpace(command.texts[0]) == "":
		return r.explain(command.Place, errors.New("the command is empty; specify a program with its arguments"))
	}
	parseCount := func(key string, least int64) (*uint32, error) {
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
	replicas, err := parseCount("replicas", 1)
	if err != nil {
		return err
	}
	if replicas != nil {
		role.Replicas = *replicas
	}
	role.MinReplicas, err = parseCount("min-replicas", 0)
	if err != nil {
		return err
	}
	return r.applyAfter(role)
}

// applyAfter adds the roles that a role waits for. Each is written as NAME or NAME=STATE.
func (r jobRole) applyAfter(role *musterv1.RoleSpec) error {
	after := r.values["after"]
	for _, text := range after.texts {
		name, state, hasState := strings.Cut(text, "=")
		until := roleStates[parse.Word(state)]
		if !hasState {
			until = musterv1.RoleCondition_UNTIL_COMPLETED
		} else if until == 0 {
			return r.explain(after.Place, fmt.Errorf("after %.80q: %.80q is not a valid state; use live or completed", name, state))
		}
		role.After = append(role.After, &musterv1.RoleCondition{Role: name, Until: until})
	}
	return nil
}

var roleStates = map[string]musterv1.RoleCondition_Until{
	"live": musterv1.RoleCondition_UNTIL_LIVE, "completed": musterv1.RoleCondition_UNTIL_COMPLETED,
}

// jobField matches the field of a refusal, with the index of its role.
var jobField = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^spec\.(?:roles\[(\d+)\]\.(?:world\.(?:exec\.)?)?)?(\w+)`)
})

// keyOfField has the fields of a job whose keys have other names.
var keyOfField = map[string]string{"job": "name", "args": "command", "variables": "env"}

// placeOfField returns where a field of a refusal is written, else where its role is, else at.
func placeOfField(field string, values jobValues, roles []jobRole, at parse.Place) parse.Place {
	match := jobField().FindStringSubmatch(field)
	if match == nil {
		return at
	}
	roleIndex, name := match[1], match[2]
	if i, err := strconv.Atoi(roleIndex); err == nil && i < len(roles) {
		values, at = roles[i].values, roles[i].Place
	}
	key := cmp.Or(keyOfField[name], parse.OptionName(name))
	if value, ok := values[key]; ok {
		return value.Place
	}
	return at
}
