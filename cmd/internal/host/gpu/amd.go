package gpu

import "path/filepath"

// readAMD reads the identity, use and error count of AMD's GPUs from sysfs. nodes has their names
// in /dev/dri. A GPU that sysfs lacks is reported as lost.
func readAMD(nodes []string) (a answer) {
	for index, node := range nodes {
		dir, err := filepath.EvalSymlinks(filepath.Join(root, "sys/class/drm", node, "device"))
		if err != nil {
			a.readings = append(a.readings, lostReading(identity{Index: index}))
			continue
		}
		r := reading{errors: Unknown, signs: signs{listing: sound}} // the GPU is listed, so it is not lost
		r.identity = identity{
			Index: index, Address: parseAddress(filepath.Base(dir)), Model: cleanName(readText(dir, "product_name")),
			Node: filepath.Join(root, "dev/dri", node), AMD: true,
		}
		if unique := cleanName(readText(dir, "unique_id")); unique != "" {
			r.UUID = "GPU-" + unique
		}
		r.Busy = percent(readText(dir, "gpu_busy_percent"))
		r.MemoryUsed = number(readText(dir, "mem_info_vram_used"))
		r.MemoryTotal = number(readText(dir, "mem_info_vram_total"))
		blocks, _ := filepath.Glob(filepath.Join(dir, "ras/*_err_count"))
		for _, block := range blocks {
			if uncorrected := number(readPairs(block)["ue"]); uncorrected != Unknown {
				r.errors = max(r.errors, 0) + uncorrected // the count starts as Unknown, which is -1
			}
		}
		a.readings = append(a.readings, r)
	}
	return a
}
