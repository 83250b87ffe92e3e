package statedir

import (
	"fmt"
	"path/filepath"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
)

const bootFile = "boot"

// LastOfEarlierBoot returns the highest of the kept orders that was accepted before the machine
// last started; 0 if none is known to be. Such an order may have run although it has no keeper: a
// crash can lose the status of the keeper, and keep the order.
func (d *Dir) LastOfEarlierBoot(orders []*musterv1.Order) (last uint64) {
	if d.path == "" {
		return 0
	}
	boot := d.machine.Boot()
	if boot == "" {
		return 0
	}
	path := filepath.Join(d.path, bootFile)
	storedBoot := ""
	text, _ := d.machine.ReadFile(path)
	_, _ = fmt.Sscan(string(text), &storedBoot, &last) // without the file, all orders belong to this boot
	if storedBoot == boot {
		return last
	}
	last = 0
	if storedBoot != "" && len(orders) > 0 {
		last = orders[len(orders)-1].GetId()
	}
	if d.machine.WriteFile(path, fmt.Appendln(nil, boot, last), machine.Durable) != nil {
		_ = d.machine.RemoveAll(path) // a stale file would assign this agent's orders to an earlier boot
	}
	return last
}
