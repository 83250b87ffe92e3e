package form

import (
	"bytes"
	"cmp"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const maxPMIReport, maxPMIKey, maxPMIValue = 64 << 10, 64, 1024

func pmiReport(r *musterv1.PMIReport) error {
	switch {
	case r.GetHost().GetRole() != musterv1.Role_ROLE_HOST:
		return Invalid("pmi.host", "is a worker: must be the host that runs the ranks")
	case len(r.GetRanks()) == 0:
		return Invalid("pmi.ranks", "is empty: name a run of the world on this host")
	}
	if err := cmp.Or(member("pmi.host", r.GetHost()), maxBytes("pmi", proto.Size(r), maxPMIReport),
		atMost("pmi.ranks", len(r.GetRanks()), maxSlots)); err != nil {
		return err
	}
	for _, rank := range r.GetRanks() {
		for _, k := range rank.GetKeys() {
			key, value := k.GetKey(), k.GetValue()
			if len(key) == 0 || len(key) > maxPMIKey || len(value) > maxPMIValue {
				return Invalid("pmi.ranks.keys", "%d bytes with a value of %d: at most %d and %d, and no empty key", len(key), len(value), maxPMIKey, maxPMIValue)
			}
			if bytes.ContainsRune(key, '\n') || bytes.ContainsRune(value, '\n') {
				return Invalid("pmi.ranks.keys", "a key or value has a line feed")
			}
		}
	}
	return nil
}
