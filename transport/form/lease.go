package form

import musterv1 "muster/proto/muster/v1"

const leaseBytes = 16

func attend(q *musterv1.AttendRequest) error {
	if _, isKnown := musterv1.AttendRequest_End_name[int32(q.GetEnd())]; !isKnown {
		return Invalid("end", "%d: no such choice; give END_KILLED or END_DONE", q.GetEnd())
	}
	return leaseID("lease", q.GetLease())
}

func callerLease(lease *musterv1.CallerLease) error {
	switch {
	case lease == nil:
		return nil
	case lease.PatienceNs < 0:
		return Invalid("spec.lease.patience_ns", "is negative: give a length of time, or 0 for any")
	}
	return leaseID("spec.lease.id", lease.Id)
}

func leaseID(field string, id []byte) error {
	if len(id) != leaseBytes {
		return Invalid(field, "%d bytes: must be %d random bytes", len(id), leaseBytes)
	}
	return nil
}
