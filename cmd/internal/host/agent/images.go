package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/child/puller"
	"muster/cmd/internal/host/images"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A world with an image has one container on this host. fetch provides it before a run starts. All
// ranks, parked processes and commands of the world enter it, also those of later attempts. The
// container ends with the world, or when the world no longer has a place here.

// fetchImage provides the container of a run with an image. u is nil for the agent's user.
func (a *Agent) fetchImage(ctx context.Context, rank *client.Rank, u *machine.User) error {
	order := a.cfg.withOwnExec(rank.Order)
	image := order.GetExec().GetImage()
	if image == nil {
		return nil
	}
	credentials, isDecrypted := rankenv.ImageCredentials(order.GetExec())
	_, err := a.provideContainer(ctx, order, u, image, credentials, "")
	if errors.Is(err, puller.ErrDenied) && !isDecrypted {
		return fmt.Errorf("image %s: the cluster cannot decrypt its credentials; submit the job again", image.GetName())
	}
	if err != nil && ctx.Err() == nil {
		a.logOf(rank).Warn("rank cannot be started", "error", err)
	}
	return err
}

// provideContainer returns a container for the world of an order. name identifies the container of
// a batch step, and is empty for the world's main container.
func (a *Agent) provideContainer(
	ctx context.Context, order *musterv1.SpawnOrder, u *machine.User, image *musterv1.Image, credentials []byte, name string,
) (container.Info, error) {
	request := a.containerRequest(order, u, image, name)
	request.Certificates = rankenv.Certificates(a.inherited(order, u, ""), order)
	isSharedAccount := a.users.sharesAccount(order, u)
	if !isSharedAccount {
		request.Credentials = credentials
	}
	info, err := a.images.Provide(ctx, request)
	if errors.Is(err, puller.ErrDenied) && isSharedAccount {
		err = errors.New("it needs credentials, but the job shares its account with other people's jobs, " +
			"which could read it; ask an operator for a --unix-user of your own")
	}
	if err != nil {
		return info, fmt.Errorf("image %s: %w", image.GetName(), err)
	}
	return info, nil
}

// containerRequest describes a container and its mounts, equally for all runs of a world.
func (a *Agent) containerRequest(
	order *musterv1.SpawnOrder, u *machine.User, image *musterv1.Image, name string,
) images.Request {
	r := images.Request{
		Source:  images.Source{Image: image, Owner: order.GetOwner()},
		World:   machine.GenerationOf(order),
		Created: order.GetCreated(),
		Name:    name,
		Step:    stepOf(name),
		GPUs:    len(order.GetDevices()) > 0 || !order.GetOnlyDevices(),

		ReadOnly: order.GetProtectsImages() && !image.GetWritable(),
	}
	if !order.GetReplica().GetIsTask() { // the tasks of an array do not wait for each other
		r.Job = order.GetReplica().GetGeneration()
	}
	if u != nil {
		r.User, r.UserName, r.Home = &u.Credential, u.Name, u.Home
	} else {
		r.UserName, r.Home = ownAccount()
	}
	// The directories of later runs do not exist yet, so the container gets their parents.
	r.Needed = []string{keeper.TempFor(r.User)}
	if u == nil && a.cfg.isResumable() {
		r.Needed = append(r.Needed, filepath.Dir(a.cfg.State.RankDir(0))) // any order number gives this parent
	}
	workingDir := rankenv.WorkingDirectory(a.uploads.WorkingDirectory(order, u))
	r.Usual = []string{r.Home, workingDir, a.uploads.FilesOf(order, u)}
	batch, isBatch := batchOf(order.GetExec())
	if isBatch {
		r.Usual = append(r.Usual, batch.OwnDirs["HOME"], batch.OwnDirs["TMPDIR"])
	}
	runsInUpload := a.uploads.FilesOf(order, u) != "" && order.GetExec().GetWorkingDirectory() == ""
	if runsInUpload { // srun opens its --output inside, at the place of the submission
		r.OutputDir = batch.SubmitDir
	}
	for _, v := range order.GetExec().GetVariables() {
		if v.GetKey() == "HOME" || v.GetKey() == "TMPDIR" {
			r.Usual = append(r.Usual, v.GetValue())
		}
	}
	return r
}

// ownAccount describes the user of the agent, whom /etc/passwd may lack.
func ownAccount() (name, home string) {
	own, err := user.Current()
	if err != nil {
		return os.Getenv("USER"), os.Getenv("HOME")
	}
	return own.Username, cmp.Or(os.Getenv("HOME"), own.HomeDir)
}

// containerOf returns the container that fetchImage has provided; nil if the order has no image. It
// does not block.
func (a *Agent) containerOf(order *musterv1.SpawnOrder, u *machine.User) (*container.Info, error) {
	exec := order.GetExec()
	if exec.GetImage() == nil {
		return nil, nil
	}
	info, err := a.images.Find(a.containerRequest(order, u, exec.Image, ""))
	if err == nil && exec.Program == "" && len(info.Command) == 0 {
		err = errors.New("it has no entry point; give a command after --")
	}
	if err != nil {
		return nil, fmt.Errorf("image %s: %w", exec.Image.Name, err)
	}
	return &info, nil
}

func (s *rankStart) findContainer() (err error) {
	s.container, err = s.agent.containerOf(s.order, s.user)
	return err
}

// programsContainer returns the container in which the keeper starts the program, or nil.
func (s *rankStart) programsContainer() *container.Info {
	if !kindOf(s.order).startsInContainer() {
		return nil
	}
	return s.container
}

// enterContainer makes the program start in its container, if it has one. A world without a command
// runs the entry point of its image.
func (s *rankStart) enterContainer() error {
	c := s.programsContainer()
	if c == nil {
		return nil
	}
	s.spec.Container = &c.Container
	if s.order.GetProc().GetRank() == 0 || c.Findings.ScriptTrouble != "" { // scripts may fail on one host only
		s.spec.Notes = c.Notes(s.spec.Env)
	}
	s.spec.WorkingDirectory = rankenv.WorkingDirectory(s.spec.WorkingDirectory)
	if s.spec.Program == "" {
		s.spec.Program = c.Command[0]
		s.spec.Args = slices.Concat(c.Command[1:], s.spec.Args)
	}
	return nil
}

// enterAsGuest puts a command into the container of a run whose own program stays outside. That
// program is a batch node. Beside other runs, a command inherits the container from the program.
func (a *Agent) enterAsGuest(spec *keeper.Spec, one *run) error {
	if one.rank.Order.GetExec().GetImage() == nil || one.kind().startsInContainer() {
		return nil
	}
	info, err := a.containerOf(one.rank.Order, one.user)
	if err != nil {
		return err
	}
	spec.Container = &info.Container
	spec.Env = container.Variables(spec.Env, info.Env, info.Findings.Missing...)
	spec.WorkingDirectory = rankenv.WorkingDirectory(spec.WorkingDirectory)
	return nil
}
