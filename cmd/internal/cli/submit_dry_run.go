package cli

import (
	"cmp"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/form"
)

// printWorld is --dry-run for a world.
func (f *submitFlags) printWorld(c *cli, cmd *cobra.Command, req *musterv1.UpsertWorldRequest) error {
	if err := cmp.Or(checkUploadDirectory(f.upload), checkForm(req)); err != nil {
		return err
	}
	render.HideSecrets(req.Spec)
	return c.printer(cmd).Message(req, func(t *render.Buffer) { render.WorldPlan(t, req, f.upload) })
}

// print is --dry-run for a job.
func (p *jobPlan) print(c *cli, cmd *cobra.Command) error {
	spec := p.request.Spec
	if spec.Environment != nil {
		spec.Environment = &musterv1.Environment{}
	}
	for _, role := range spec.Roles {
		render.HideSecrets(role.World)
	}
	return c.printer(cmd).Message(p.request, func(t *render.Buffer) { render.JobPlan(t, p.request, p.uploads) })
}

// flagOfField names the flags of the fields that only the checks of the servers refuse.
var flagOfField = map[string]string{
	"labels": "--label", "spec.on": "--on", "spec.same": "--same", "spec.notify": "--notify", "spec.shape": "--shape or --procs",
	"spec.exec.variables": "--env", "spec.exec.secrets": "--secret-env", "spec.exec.working_directory": "--cwd",
	"spec.exec.devices_per_proc": "--devices", "spec.exec.program": "the program", "spec.exec.args": "the command",
}

// checkForm applies the checks that a server makes before it consults its state.
func checkForm(req *musterv1.UpsertWorldRequest) error {
	req = proto.CloneOf(req)
	req.Meta = &musterv1.RequestMeta{Id: make([]byte, 16)}
	err := form.Check(req)
	if refusal := client.RefusalOf(err); refusal != nil {
		return parse.Usagef("%s: %s", cmp.Or(flagOfField[refusal.GetField()], refusal.GetField()), refusalText(refusal))
	}
	return err
}
