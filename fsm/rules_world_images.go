package fsm

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file has the rules for programs that bring an image.
//
// A world has one image for life. Its spec has the digest, and no update changes that or the
// mounts. So all attempts, the tasks of an array, and a world that is run again see the same files.
//
// A host that cannot provide an image does not start the rank. That counts like a missing program
// (rules_failure_restart_hosts.go), unless the registry has failed. No party answers for a
// registry. So a restart policy tries again without a limit, and without a pause: the agent has
// waited already. Since no time limit ends such tries, a lone world gives up its hosts after each
// one.
//
// The login for a registry may expire, so a request to run a job again may bring a new one. It
// counts only from the owner: a job can pull any image with it, and so must not get a colleague's.
//
// Scripts in testdata: image_update.txt and image_failures.txt.

const (
	// featureImage means that an agent supports Exec.Image.
	featureImage = "image"
	// imageCredentials is the secret variable with the login for the registry of an image.
	imageCredentials = "MUSTER_IMAGE_CREDENTIALS"
)

func hasImage(spec *musterv1.WorldSpec) bool { return spec.GetExec().GetImage() != nil }

// yieldToQueue puts w behind the waiting worlds if its registry has failed, and none of its ranks
// runs. It reports whether it did. The caller then releases the hosts of w.
func (s *State) yieldToQueue(w *world, cause *musterv1.Cause) bool {
	if cause.GetFault() != musterv1.Cause_FAULT_REGISTRY || !s.runsNothing(w) {
		return false
	}
	if r := s.roleInWorldLikeJob(w.rec); r != nil && len(r.job.worlds()) > 1 {
		return false // the other worlds of its job would start without it
	}
	s.core.Generation++ // as in takeNewTurn
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Turn = s.core.Generation })
	return true
}

// checkImageUpdate refuses an update that would add, change or remove the image of w or its mounts.
func checkImageUpdate(w *world, q *musterv1.RestartRequest) *musterv1.Outcome {
	have, want := w.rec.Spec.GetExec().GetImage(), q.Exec.GetImage()
	changes := want != nil && !proto.Equal(have, want)
	removes := have != nil && slices.Contains(q.ResetFields, "image")
	if !changes && !removes {
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec.image",
		"an update cannot change the image or the mounts of job %s: submit another job for that", w.rec.World)
}

// withImageOf returns a copy of the program exec with the image of have, which exec replaces. The
// login for the registry stays too, unless exec has a new one.
func withImageOf(have, exec *musterv1.Exec) *musterv1.Exec {
	exec = proto.CloneOf(exec)
	exec.Image = have.Image
	if have.Image == nil || variableNames(exec)[imageCredentials] {
		return exec
	}
	for _, v := range have.Secrets {
		if v.GetName() == imageCredentials {
			exec.Secrets = append(exec.Secrets, v)
		}
	}
	slices.SortStableFunc(exec.Secrets, func(a, b *musterv1.SecretVariable) int {
		return strings.Compare(a.GetName(), b.GetName())
	})
	return exec
}

// renewWorldLogin puts a new login into spec, with which the world old is to run again.
func (s *State) renewWorldLogin(spec *musterv1.WorldSpec, old *musterv1.WorldRecord, logins []*musterv1.ImageLogin) *musterv1.Outcome {
	if !s.takesLogins(old, logins) {
		return nil
	}
	if out := s.putLogin(spec.Exec, logins, ""); out != nil {
		return out
	}
	return checkSizeWithLogins(proto.Size(spec)+spareBytesForShape(spec), MaxRequest)
}

// renewJobLogins puts new logins into spec, which is a copy of the spec of j.
func (s *State) renewJobLogins(spec *musterv1.JobSpec, j *job, logins []*musterv1.ImageLogin) *musterv1.Outcome {
	if !s.takesLogins(j.asWorld(), logins) {
		return nil
	}
	for _, role := range spec.Roles {
		if out := s.putLogin(role.World.GetExec(), logins, j.name()); out != nil {
			return out
		}
	}
	return checkSizeWithLogins(proto.Size(spec), maxJobSpec)
}

func (s *State) takesLogins(rec *musterv1.WorldRecord, logins []*musterv1.ImageLogin) bool {
	return len(logins) > 0 && s.follows(againRenewsLogins) && s.entry.rights.ownsWorld(rec)
}

// putLogin gives a program the login for its image, if there is one. sealedFor is the name in the
// request, unless the world has that name.
func (s *State) putLogin(exec *musterv1.Exec, logins []*musterv1.ImageLogin, sealedFor string) *musterv1.Outcome {
	i := slices.IndexFunc(logins, func(l *musterv1.ImageLogin) bool {
		return l.GetImage() == exec.GetImage().GetName() && l.GetCredentials().GetName() == imageCredentials
	})
	if i < 0 || exec.GetImage() == nil {
		return nil
	}
	login := proto.CloneOf(logins[i].Credentials)
	login.SealedFor = sealedFor
	if out := s.checkSecrets(&musterv1.Exec{Secrets: []*musterv1.SecretVariable{login}}); out != nil {
		return out
	}
	at, hasLogin := slices.BinarySearchFunc(exec.Secrets, imageCredentials, func(v *musterv1.SecretVariable, name string) int {
		return strings.Compare(v.GetName(), name)
	})
	if hasLogin {
		exec.Secrets[at] = login
	} else if CountSecrets(exec.Secrets) < MaxSecrets {
		exec.Secrets = slices.Insert(exec.Secrets, at, login)
	}
	return nil
}

func checkSizeWithLogins(size, limit int) *musterv1.Outcome {
	if size <= limit {
		return nil
	}
	return refuseField(musterv1.Reason_REASON_INVALID, "image_logins",
		"with the new login, the job would have more than %d bytes: submit a smaller one", limit)
}
