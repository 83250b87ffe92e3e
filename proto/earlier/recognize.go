package earlier

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"google.golang.org/protobuf/encoding/protowire"
)

// HeadBytes is how much of a state file IsStateFile needs.
const HeadBytes = 4 << 10

// IsStateFile reports whether a state file or snapshot that begins with head is one of the earlier
// release. It relies on checksums, so damage never turns a later file into an earlier one.
func IsStateFile(head []byte) bool {
	frames, ok := bytes.CutPrefix(head, []byte("MUSTER01"))
	if !ok {
		return false
	}
	_, frames = cutFrame(frames) // the header is the same in all releases
	first, _ := cutFrame(frames)
	// Field 2 of the core record was the epoch, which is never 0. It has been a string since.
	core, _ := findField(first, 1, protowire.BytesType)
	core, _ = protowire.ConsumeBytes(core)
	_, hasEpoch := findField(core, 2, protowire.VarintType)
	return hasEpoch
}

// IsEntry reports whether a log entry is one of the earlier release. The caller verifies the
// entry's checksum, if it has one.
func IsEntry(data []byte) bool {
	// Field 6 held the commands. It has been a number since.
	_, hasCommands := findField(data, 6, protowire.BytesType)
	return hasCommands && bytes.HasPrefix(data, []byte{1 << 3, 1}) // field 1 is the format
}

// cutFrame splits off the body of the first frame. Both results are nil unless it is intact.
func cutFrame(b []byte) (body, rest []byte) {
	const head = 8 // length and checksum
	if len(b) < head || uint64(binary.LittleEndian.Uint32(b)) > uint64(len(b)-head) {
		return nil, nil
	}
	end := head + int(binary.LittleEndian.Uint32(b))
	if crc32.Checksum(b[head:end], crc32.MakeTable(crc32.Castagnoli)) != binary.LittleEndian.Uint32(b[4:]) {
		return nil, nil
	}
	return b[head:end], b[end:]
}

// findField returns the encoded value of the first field with a number and a wire type.
func findField(message []byte, number protowire.Number, kind protowire.Type) (value []byte, found bool) {
	for len(message) > 0 {
		n, k, size := protowire.ConsumeField(message)
		if size < 0 {
			break
		}
		if n == number && k == kind {
			return valueOf(message[:size]), true
		}
		message = message[size:]
	}
	return nil, false
}

// valueOf returns a well-formed field without its tag.
func valueOf(field []byte) []byte {
	_, _, size := protowire.ConsumeTag(field)
	return field[size:]
}
