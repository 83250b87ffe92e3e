package fsm_test

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// jobName returns one of a few names. The last ones collide with worlds, and with those of a role.
func (g *generator) jobName() string {
	return []string{"j", "j", "k", "k", "l", "j-x", "a"}[g.rng.IntN(7)]
}

// jobCommand submits or changes a job, or does something to one of its worlds.
func (g *generator) jobCommand() *musterv1.Command {
	q := &musterv1.ChangeJobRequest{Meta: g.meta(), Job: g.jobName()}
	replica := q.Job + []string{"-x-0", "-y-1", "-1"}[g.rng.IntN(3)]
	switch n := g.rng.IntN(20); {
	case n < 9:
		var caller *musterv1.Caller
		if g.users != nil {
			caller = g.users[g.rng.IntN(len(g.users))]
		}
		return commandOf(caller, g.submitJob())
	case n < 11:
		q.Change = &musterv1.ChangeJobRequest_Stop_{Stop: &musterv1.ChangeJobRequest_Stop{ProcTimeoutNs: g.seconds(0, 3)}}
	case n < 14:
		q.Change = &musterv1.ChangeJobRequest_Scale_{Scale: &musterv1.ChangeJobRequest_Scale{Role: "x", Replicas: g.rng.Uint32N(4)}}
	case n < 16 && g.rng.IntN(4) == 0:
		q.Change = &musterv1.ChangeJobRequest_Again_{Again: &musterv1.ChangeJobRequest_Again{}}
	case n < 16:
		q.Change = &musterv1.ChangeJobRequest_Retry_{Retry: &musterv1.ChangeJobRequest_Retry{}}
	case n < 17:
		q.Change = &musterv1.ChangeJobRequest_Delete_{Delete: &musterv1.ChangeJobRequest_Delete{}}
	case n < 18:
		return commandOf(nil, &musterv1.StopRequest{Meta: q.Meta, Worlds: []string{replica}})
	case n < 19 && g.drawsNewRule(2):
		return g.requeueCommand(q.Meta, q.Job)
	case n < 19:
		return commandOf(nil, &musterv1.RestartRequest{Meta: q.Meta, World: replica, All: true})
	default:
		u := g.poolWorld()
		u.Spec.World = replica
		return commandOf(nil, u)
	}
	return commandOf(nil, q)
}

func (g *generator) submitJob() *musterv1.SubmitJobRequest {
	spec, isArray := &musterv1.JobSpec{Job: g.jobName()}, g.rng.IntN(3) == 0
	for i, name := range []string{"x", "y", "z"}[:1+g.rng.IntN(3)] {
		world := g.poolWorld().Spec
		spec.Environment, world.Environment = world.Environment, nil
		world.World, world.Shape, world.Priority = "", &musterv1.Shape{Dims: []uint32{1 + g.rng.Uint32N(2)}}, 0
		role := &musterv1.RoleSpec{Name: name, World: world}
		if spec.Roles = append(spec.Roles, role); isArray {
			spec.Array = &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: g.rng.Uint32N(7), Step: g.rng.Uint32N(3)}}, AtOnce: g.rng.Uint32N(3)}
			if g.State.MachineVersion() >= 3 {
				spec.Array.MaxFailed = uint32(g.State.Number() % 3)
			}
			break
		}
		role.Replicas, role.JobRestarts = g.rng.Uint32N(3), g.rng.Uint32N(3)
		if role.JobRestarts == 2 && g.State.MachineVersion() >= 3 {
			role.JobRestart = &musterv1.RestartPolicy{PauseNs: g.seconds(0, 1), MaxPauseNs: g.seconds(2, 4), WindowNs: g.seconds(0, 60)}
		}
		if g.rng.IntN(3) == 0 {
			role.MinReplicas = proto.Uint32(g.rng.Uint32N(2))
		}
		if i > 0 && g.rng.IntN(3) > 0 {
			other := spec.Roles[g.rng.IntN(i)].Name
			role.After = []*musterv1.RoleCondition{{Role: other, Until: musterv1.RoleCondition_Until(1 + g.rng.IntN(2))}}
			world.Exec.Args = []string{"${" + other + ".address}"}
		}
		if g.rng.IntN(4) == 0 {
			spec.Primary = append(spec.Primary, name)
		}
	}
	if g.rng.IntN(4) == 0 {
		name := g.jobName() + []string{"", "", "-x-0", "-y-1", "-1"}[g.rng.IntN(5)]
		spec.After = []*musterv1.Dependency{{Name: name, AnyEnd: g.rng.IntN(2) == 0}}
		spec.After[0].OnlyFailure = !spec.After[0].AnyEnd && g.drawsNewRule(2)
	}
	if g.drawsNewRule(3) {
		spec.AfterNamesakes = true
		spec.Roles[0].Labels = []*musterv1.Label{{Key: ".title", Value: []string{"j", "a"}[g.State.Number()%2]}}
	}
	meta := &musterv1.RequestMeta{Id: g.bytes(), Issued: g.State.Number()}
	q := &musterv1.SubmitJobRequest{Meta: meta, Spec: spec, ReplaceEnded: g.rng.IntN(8) > 0, Numbered: g.rng.IntN(12) == 0}
	q.Deferral = g.deferral()
	if len(spec.After) > 0 && g.drawsDeferral(3) {
		spec.After[0] = &musterv1.Dependency{Name: spec.After[0].Name, OnStart: true}
	}
	if g.drawsNaming(2) {
		q.NumberIfTaken, q.Submitter = true, "ann"
	}
	if len(spec.After) > 0 && g.drawsNaming(3) {
		spec.After[0].Generation = g.someRunOf(spec.After[0].Name)
	}
	return q
}

// drawsNaming is drawsNewRule for the fields that came with short names.
func (g *generator) drawsNaming(n uint64) bool {
	return g.State.MachineVersion() >= 5 && g.State.Number()%n == 0
}

// someRunOf returns the generation of a present or past job that a name has meant.
func (g *generator) someRunOf(name string) uint64 {
	latest, _ := g.State.FindJob(fsm.AllRights(), &musterv1.FindJobRequest{Name: name})
	last := latest.GetJob().GetGeneration()
	for back := min(g.State.Number()%16, last); back > 0; back-- {
		if found, _ := g.State.FindJob(fsm.AllRights(), &musterv1.FindJobRequest{Name: name, Generation: last - back}); found != nil {
			return last - back
		}
	}
	return last
}

// endsSoon reports whether a rank completes now. Those of jobs often do, so that later roles start.
func (g *generator) endsSoon(p *musterv1.ProcView) bool {
	return strings.Contains(p.Proc.World, "-") && g.rng.IntN(4) == 0
}

// jobsAddUp reports whether each replica of each job is counted once.
func jobsAddUp(s *fsm.State) bool {
	return !slices.ContainsFunc(s.Jobs(fsm.AllRights(), &musterv1.JobsRequest{IncludeEnded: true}).Jobs, func(j *musterv1.JobView) bool {
		return slices.ContainsFunc(j.Roles, func(r *musterv1.RoleView) bool {
			return uint64(r.Waiting)+uint64(r.Running)+uint64(r.Completed)+uint64(r.Failed)+uint64(r.Stopped) != uint64(r.Replicas)
		})
	})
}
