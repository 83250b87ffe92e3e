package render

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// WorldPlan describes a world that would be submitted.
func WorldPlan(t *Buffer, req *musterv1.UpsertWorldRequest, upload string) {
	name := plannedName(req.Spec.World, req.Numbered, req.AfterNumber)
	givenPairs(t, slices.Concat([][2]string{{"Job", name}}, deferralPairs(req.Deferral), settingPairs(req.Spec, req.Labels, upload)))
}

// JobPlan describes a job that would be submitted. uploads has a directory for each role, which may
// be empty.
func JobPlan(t *Buffer, req *musterv1.SubmitJobRequest, uploads []string) {
	spec := req.Spec
	pairs := [][2]string{
		{"Job", plannedName(spec.Job, req.Numbered, req.AfterNumber)},
		{"Array", arrayText(spec.Array)},
		{"Tasks", unlessZero(fsm.TasksOf(spec.Array))},
		{"Max failed", unlessZero(spec.Array.GetMaxFailed())},
		{"After", dependenciesText(spec)},
		{"Primary", strings.Join(spec.Primary, ", ")},
	}
	pairs = append(pairs, deferralPairs(req.Deferral)...)
	// The otherwise empty WorldSpec yields only the line on the job's environment.
	givenPairs(t, append(pairs, optionalPairs(&musterv1.WorldSpec{Environment: spec.Environment})...))
	for i, role := range spec.Roles {
		t.Line("")
		givenPairs(t, append(plannedRole(role), settingPairs(role.World, role.Labels, uploads[i])...))
	}
}

// givenPairs writes a "name: value" line for each pair whose value is not empty.
func givenPairs(t *Buffer, pairs [][2]string) {
	t.Pairs(slices.DeleteFunc(pairs, func(pair [2]string) bool { return pair[1] == "" })...)
}

func plannedName(name string, numbered bool, afterNumber *string) string {
	if numbered {
		return fsm.NumberedName(name, "NUMBER", afterNumber)
	}
	return name
}

func plannedRole(role *musterv1.RoleSpec) [][2]string {
	var conditions []string
	for _, c := range role.After {
		conditions = append(conditions, c.Role+" "+strings.ToLower(EnumText(c.Until, "UNTIL_")))
	}
	replicas := unlessZero(role.Replicas)
	if role.MinReplicas != nil {
		replicas = fmt.Sprintf("%s, at least %d", cmp.Or(replicas, "1"), *role.MinReplicas)
	}
	return [][2]string{
		{"Role", role.Name}, {"Replicas", replicas}, {"After", strings.Join(conditions, ", ")},
		{"Job restarts", unlessZero(role.JobRestarts)},
		{"Job policy", pausesText(role.JobRestart)},
	}
}

func unlessZero(n uint32) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatUint(uint64(n), 10)
}

// settingPairs returns the names and values of a spec's settings. It omits most defaults.
func settingPairs(spec *musterv1.WorldSpec, labels []*musterv1.Label, upload string) [][2]string {
	pairs := [][2]string{
		{"Shape", shapeText(spec)}, {"Ranks per host", unlessZero(spec.ProcsPerHost)},
		{"Address", spec.Address}, {"On failure", onFailureText(spec)},
	}
	isZero := func(pair [2]string) bool { return pair[1] == "0" }
	pairs = append(pairs, slices.DeleteFunc(programPairs(&musterv1.WorldView{Spec: spec}), isZero)...)
	pairs = append(pairs, optionalPairs(spec)...)
	pairs = append(pairs, [2]string{"Upload", upload}, [2]string{"Labels", LabelsText(labels)})
	timeout := func(name string, ns int64) {
		if ns != 0 {
			pairs = append(pairs, [2]string{name, TimeoutText(ns)})
		}
	}
	timeout("Report interval", spec.Timeouts.GetReportIntervalNs())
	timeout("Lease", spec.Timeouts.GetLeaseNs())
	timeout("Start timeout", spec.Timeouts.GetStartNs())
	timeout("Eviction", spec.Timeouts.GetEvictionNs())
	timeout("Delivery timeout", spec.Timeouts.GetDeliveryNs())
	timeout("Grace", spec.Timeouts.GetProcTimeoutNs())
	for i, pair := range pairs {
		pairs[i][0] = namesForJobs.Replace(pair[0])
	}
	return pairs
}

// HideSecrets strips a spec for printing. It removes the login for the image registry, the values
// of secret variables, the environment, and all of the notify URL but its scheme and host.
func HideSecrets(spec *musterv1.WorldSpec) {
	if exec := spec.GetExec(); exec != nil {
		exec.Secrets = slices.DeleteFunc(exec.Secrets, func(v *musterv1.SecretVariable) bool { return isImageLogin(exec, v) })
	}
	for _, v := range spec.GetExec().GetSecrets() {
		v.Value = nil
	}
	if spec.Environment != nil {
		spec.Environment = &musterv1.Environment{}
	}
	if spec.Notify != "" {
		spec.Notify = receiverText(spec.Notify)
	}
}
