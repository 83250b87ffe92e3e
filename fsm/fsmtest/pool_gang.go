package fsmtest

import (
	"bytes"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// Gang makes a gang of the worlds that create creates. Only jobs can do that with commands, and a
// job would also tie their fates together. So it edits a saved state, and loads that.
func (p *Pool) Gang(create func()) {
	wasManual, before := p.Manual, p.State.Number()
	p.Manual = true
	create()
	file, err := Encode(p.State)
	if err != nil {
		panic(err)
	}
	records, _, _ := Records(file)
	gang := uint64(0)
	for i, body := range records {
		r := &musterv1.Record{}
		if proto.Unmarshal(body, r) == nil && r.GetWorld().GetCreated() > before {
			if gang == 0 {
				gang = r.GetWorld().Generation
			}
			r.GetWorld().Gang = gang
			records[i] = encode(r)
		}
	}
	p.State, err = fsm.Decode(bytes.NewReader(File(records)))
	if err != nil {
		panic(err)
	}
	addChanges(&p.unread, scheduler.Everything(p.State))
	p.Manual = wasManual
	if !p.Manual {
		p.Settle()
	}
}
