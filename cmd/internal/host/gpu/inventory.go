package gpu

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/host/cores"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	orderVariable, busOrder = "CUDA_DEVICE_ORDER", "PCI_BUS_ID"
	modelLabel              = "gpu"
	// maxCards bounds the inventory, and maxText each of its texts in bytes.
	maxCards, maxText = 128, 64
)

// root is the directory that has dev, proc and sys. Tests change it.
var root = "/"

// identity is what does not change about a GPU until a reboot.
type identity struct {
	Index       int    // in the order of the bus, or of HIP
	Address     string // such as 0000:9b:00
	UUID, Model string // may be empty
	Node        string // the device file; empty if only nvidia-smi knows the GPU
	AMD         bool
}

// card is a GPU. The next agent gets its exported fields.
type card struct {
	identity
	Signs    signs  // the symptoms of faults that have not ended
	Errors   int64  // the count of uncorrected errors at the last reading
	Due      kind   // present or wasReset, to report once Config.Check passes; sound if none
	Outsider string // a process from outside Muster that holds its memory
	Shifted  bool   // CUDA may have another number for it
	Draining bool   // the driver has asked to drain its traffic with peers
	Gone     bool   // it has left the bus, or the driver has asked for a reboot
	Split    bool   // by MIG
	Unseen   bool   // no poll since the boot has listed it

	sample Sample
	listed bool      // the driver has shown it to this agent
	inUse  bool      // a rank may have it despite its signs, so the next poll repeats them
	faults int       // counts its bad news
	given  time.Time // when a rank last got this GPU

	checkedFor uint64 // the generation of the last world that has found it idle

	locality *musterv1.GPULocality // see locate
}

// HasNVIDIA reports whether the machine has a GPU with NVIDIA's driver.
func HasNVIDIA() bool { return len(nvidiaNodes()) > 0 }

// nvidiaNodes returns the device nodes of NVIDIA's GPUs, in numerical order.
func nvidiaNodes() []string {
	nodes, _ := filepath.Glob(filepath.Join(root, "dev/nvidia[0-9]*"))
	slices.SortStableFunc(nodes, func(a, b string) int { return len(a) - len(b) }) // nvidia9 before nvidia10
	return nodes
}

// Nodes returns the device nodes of all GPUs of the machine.
func Nodes() []string {
	render, _ := filepath.Glob(filepath.Join(root, "dev/dri/renderD*"))
	return append(nvidiaNodes(), render...)
}

// nvidiaCards returns the GPUs of NVIDIA's driver that this process may open. CUDA numbers only
// those, but the driver also lists the others in a container or a job of Slurm.
func nvidiaCards() (all []identity) {
	files, _ := filepath.Glob(filepath.Join(root, "proc/driver/nvidia/gpus/*/information"))
	for _, file := range files {
		facts := readPairs(file)
		node := filepath.Join(root, "dev/nvidia"+facts["Device Minor"])
		if unix.Access(node, unix.R_OK) == nil && facts["GPU Excluded"] != "Yes" {
			address := parseAddress(filepath.Base(filepath.Dir(file)))
			all = append(all, identity{
				Index: len(all), Address: address, Node: node,
				UUID: cleanName(facts["GPU UUID"]), Model: cleanName(facts["Model"]),
			})
		}
	}
	return all
}

func readText(path ...string) string {
	text, _ := os.ReadFile(filepath.Join(path...))
	return strings.TrimSpace(string(text))
}

// readPairs reads a file with lines such as "key: value".
func readPairs(path string) map[string]string {
	pairs := map[string]string{}
	for line := range strings.Lines(readText(path)) {
		key, value, _ := strings.Cut(line, ":")
		pairs[key] = strings.TrimSpace(value)
	}
	return pairs
}

// cleanName returns a model or UUID; empty if the driver has printed a placeholder or no text.
func cleanName(text string) string {
	odd := func(r rune) bool { return printable(r) == '?' || r == '[' }
	if text == "N/A" || text == "Unknown" || len(text) > maxText || strings.ContainsFunc(text, odd) {
		return ""
	}
	return text
}

// learn adds a GPU to the inventory, or completes its entry.
func (m *Monitor) learn(found identity) {
	m.mu.Lock()
	defer m.mu.Unlock()
	isValid := found.Address != "" && found.Index >= 0 && found.Index < maxCards
	if c := m.cardAt(found.Address); c != nil {
		c.UUID = cmp.Or(c.UUID, found.UUID)
		c.Model = cmp.Or(c.Model, found.Model)
		c.Node = cmp.Or(c.Node, found.Node)
	} else if isValid && m.cardNumbered(found.Index) == nil {
		m.state.Cards = append(m.state.Cards, &card{identity: found, Errors: Unknown, Due: present, Unseen: true})
		m.changed.send()
	}
}

// find returns the only card that matches, or nil. m.mu must be held, as for cardAt, cardNumbered,
// cardOf and offered.
func (m *Monitor) find(matches func(*card) bool) *card {
	i := slices.IndexFunc(m.state.Cards, matches)
	if i >= 0 && !slices.ContainsFunc(m.state.Cards[i+1:], matches) {
		return m.state.Cards[i]
	}
	return nil
}

func (m *Monitor) cardAt(address string) *card {
	return m.find(func(c *card) bool { return c.Address == address })
}

func (m *Monitor) cardNumbered(index int) *card {
	return m.find(func(c *card) bool { return c.Index == index })
}

// cardOf returns the GPU that CUDA means by a device; nil if that is uncertain.
func (m *Monitor) cardOf(device string) *card {
	if index, err := strconv.Atoi(device); err == nil {
		return m.cardNumbered(index)
	}
	return m.find(func(c *card) bool { return strings.HasPrefix(device, "GPU-") && strings.HasPrefix(c.UUID, device) })
}

// offered yields each device of the host whose GPU is known.
func (m *Monitor) offered(yield func(string, *card) bool) {
	for _, device := range m.cfg.Devices {
		if c := m.cardOf(device); c != nil && !yield(device, c) {
			return
		}
	}
}

func isNumber(text string) bool {
	_, err := strconv.ParseUint(text, 10, 31)
	return err == nil
}

// Node returns the device node of a device, if that is certain.
func (m *Monitor) Node(device string) (path string, ok bool) {
	if m == nil {
		return "", false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.cardOf(device); c != nil && c.Node != "" {
		return c.Node, true
	}
	// Without the driver's list of GPUs, a number is a position among the nodes.
	_, err := os.Stat(filepath.Join(root, "proc/driver/nvidia/gpus"))
	nodes := nvidiaNodes()
	isPosition := isNumber(device) && number(device) < int64(len(nodes))
	if err != nil && isPosition {
		return nodes[number(device)], true
	}
	return "", false
}

// locate returns the position of a card in the machine; nil if it is unknown. The card keeps it,
// since sysfs forgets a GPU that has left the bus. m.mu must be held.
func (c *card) locate() *musterv1.GPULocality {
	if c.locality == nil {
		c.locality = cores.Sysfs(filepath.Join(root, "sys")).Locate(c.Address + ".0")
	}
	return c.locality
}

// Locality returns the position of a device in the machine; nil if it is unknown.
func (m *Monitor) Locality(device string) *musterv1.GPULocality {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.cardOf(device); c != nil {
		return c.locate()
	}
	return nil
}

// WithLabel adds the model of the devices to an operator's labels, which take precedence. It adds
// nothing if the models differ, or if the labels would exceed their limits.
func (m *Monitor) WithLabel(labels map[string]string) map[string]string {
	if m == nil {
		return labels
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var models []string
	for _, c := range m.offered {
		models = append(models, shortModel(c.Model))
	}
	if len(models) == 0 { // such as instances of MIG
		for _, c := range m.state.Cards {
			models = append(models, shortModel(c.Model))
		}
	}
	models = slices.DeleteFunc(models, func(s string) bool { return s == "" })
	models = slices.Compact(models)
	if len(models) != 1 {
		return labels
	}
	all := map[string]string{modelLabel: models[0]}
	maps.Copy(all, labels)
	size := 0
	for key, value := range all {
		size += len(key) + len(value)
	}
	if len(all) > id.MaxLabels || size > id.MaxLabelBytes {
		return labels
	}
	return all
}

// shortModel returns a model as people name it, such as H100 or RTX-4090.
func shortModel(model string) string {
	brands := []string{"NVIDIA", "Tesla", "GeForce", "AMD", "Instinct", "Radeon"}
	words := strings.FieldsFunc(model, func(r rune) bool { return strings.ContainsRune(" -,", r) })
	words = slices.DeleteFunc(words, func(word string) bool { return slices.Contains(brands, word) })
	if len(words) > 0 && strings.ContainsAny(words[0], "0123456789") {
		return words[0]
	}
	return strings.Join(words, "-")
}

// Give records that a new rank gets devices, and adjusts env so that CUDA and the inventory agree
// on them. CUDA skips a failed GPU when it counts, so later GPUs are then named by their UUIDs.
func (m *Monitor) Give(env, devices []string) []string {
	if m == nil {
		return env
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.repeatSigns(devices) // if one of them still has a fault, report that again
	var uuids []string
	var numbered, shifted bool
	for _, device := range devices {
		c := m.cardOf(device)
		if c == nil || c.AMD {
			return env
		}
		c.given = time.Now()
		uuids = append(uuids, c.UUID)
		numbered = numbered || isNumber(device)
		shifted = shifted || c.Shifted
	}
	const list = "CUDA_VISIBLE_DEVICES="
	usesUUIDs := shifted && !slices.Contains(uuids, "")
	if i := slices.Index(env, list+strings.Join(devices, ",")); i >= 0 && usesUUIDs {
		env[i] = list + strings.Join(uuids, ",")
	}
	setsOrder := func(v string) bool { return strings.HasPrefix(v, orderVariable+"=") }
	if numbered { // by default CUDA puts the fastest model first
		env = append(slices.DeleteFunc(env, setsOrder), orderVariable+"="+busOrder)
	}
	return env
}
