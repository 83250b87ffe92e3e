package fsm

// featureGPUFence is declared by an agent whose places can open only their own GPUs.
const featureGPUFence = "gpu-fence"

// fencedDevices returns SpawnOrder.PlaceDevices. Ranks must be able to open the GPUs of their
// neighbours, or they cannot use NVLink.
func (s *State) fencedDevices(w *world, place uint32) []string {
	p, _ := w.places.Get(place)
	if w.rec.Spec.GetExec().GetDevicesPerProc() == 0 || s.hostAt(p.Host).lacks(featureGPUFence) {
		return nil
	}
	return p.Devices
}
