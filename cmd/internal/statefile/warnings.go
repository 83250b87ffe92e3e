package statefile

import (
	"fmt"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A state depends on two things that its file cannot bring back. A restore succeeds without them,
// and the harm follows later, so the restore and its plan warn of both:
//
//   - The secret. A cluster keeps its own, and cannot decrypt what another secret has encrypted.
//     A file that was saved during a rotation needs two secrets.
//   - The processes that manage the system. Each gets a new lease. If one has left since the save,
//     that lease runs out, and the system stops all worlds.

// Kinds of warnings.
const (
	WarningSecret  = "secret"
	WarningManager = "manager"
	WarningRules   = "rules"
)

// Warning describes harm that may follow a successful restore.
type Warning struct {
	Kind string `json:"kind"`
	Text string `json:"text"`
}

// Needs is what a state depends on outside of its file.
type Needs struct {
	core     *musterv1.CoreRecord
	managers []*musterv1.ProcRecord // the living ones
}

// ReadNeeds reads a state file without loading its state. It may stop before the end of r.
func ReadNeeds(r io.Reader) (n Needs, _ error) {
	file, err := fsm.NewFileReader(r)
	if err != nil {
		return n, err
	}
	for {
		body, err := file.Next()
		if err == io.EOF {
			return n, nil
		}
		if err != nil {
			return n, err
		}
		record := &musterv1.Record{}
		if err := proto.Unmarshal(body, record); err != nil {
			return n, err
		}
		if record.GetEvent() != nil { // Events follow the last member.
			return n, nil
		}
		n.add(record)
	}
}

func (n *Needs) add(record *musterv1.Record) {
	if core := record.GetCore(); core != nil {
		n.core = core
	}
	p := record.GetProc()
	if p.GetMode() == musterv1.Mode_MODE_MANAGING_SYSTEM && p.GetHealth() == musterv1.Health_HEALTH_ALIVE {
		n.managers = append(n.managers, p)
	}
}

// SecretWarnings has a warning for each secret of the file that a cluster does not use.
func (n Needs) SecretWarnings(cluster *musterv1.Security) (warnings []Warning) {
	saved := n.core.GetSecurity()
	if lacksSecret(cluster, saved.GetFingerprint()) {
		warnings = append(warnings, Warning{WarningSecret, fmt.Sprintf(
			"the file was saved with the secret %.4q, which this cluster does not use: its logins are not restored, "+
				"and its jobs cannot start if they have a stored environment, script or secret variable; "+
				"submit those jobs again, or restore into a new cluster with that secret", saved.Fingerprint)})
	}
	if lacksSecret(cluster, saved.GetPrevious()) {
		warnings = append(warnings, Warning{WarningSecret, fmt.Sprintf(
			"the file was saved during a rotation from the secret %.4q, which this cluster does not use: "+
				"jobs and logins from before that rotation may not work; submit or invite them again", saved.Previous)})
	}
	return warnings
}

// lacksSecret reports whether a fingerprint is set, and is not that of a secret of the cluster.
func lacksSecret(cluster *musterv1.Security, fingerprint string) bool {
	return fingerprint != "" && fingerprint != cluster.GetFingerprint() && fingerprint != cluster.GetPrevious()
}

// ManagerWarnings has a warning for each member whose absence would stop the system.
func (n Needs) ManagerWarnings() (warnings []Warning) {
	if n.core.GetPhase() != musterv1.Phase_PHASE_RUNNING {
		return nil
	}
	for _, p := range n.managers {
		warnings = append(warnings, Warning{WarningManager, fmt.Sprintf(
			"%s manages the system in the file: if that process has ended or left, the system stops all jobs %v after the restore; "+
				"start the manager again within that time, or restore a file without it",
			id.SeatOf(p.Proc), time.Duration(p.GetTimeouts().GetLeaseNs()))})
	}
	return warnings
}
