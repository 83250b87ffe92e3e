package gpu

// UUID returns the UUID of a device, which unlike its number does not depend on the other visible
// GPUs. The result is empty if the UUID is unknown, and for a GPU of AMD. m may be nil.
func (m *Monitor) UUID(device string) string {
	if m == nil {
		return ""
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.cardOf(device); c != nil && !c.AMD {
		return c.UUID
	}
	return ""
}
