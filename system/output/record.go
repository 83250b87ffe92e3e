package output

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A record in a file is a length, a checksum and an encoded tail. The checksum has the form of a
// field that Excerpt does not have. So releases up to v1.4.0 skip it, and drop it when they write
// the tail again. Their own records begin with the field of the run, and cannot be checked.
//
// Damage must not turn a record into such an unchecked one. So the checksum comes first, where no
// wrong length cuts it off, and its tag differs from the tag of the run in several bits.

var (
	checksumTag = protowire.AppendTag(nil, 99, protowire.Fixed32Type)
	runTag      = protowire.AppendTag(nil, 1, protowire.BytesType)
)

func checksumField(encoded []byte) []byte {
	return binary.LittleEndian.AppendUint32(slices.Clone(checksumTag), crc32.ChecksumIEEE(encoded))
}

// encodeRecord returns the record of a tail.
func encodeRecord(e *musterv1.Excerpt) ([]byte, error) {
	encoded, err := proto.Marshal(e)
	return protowire.AppendBytes(nil, append(checksumField(encoded), encoded...)), err
}

// decodeRecord returns the tail in the first record, or nil if that is damaged, and what follows
// the record.
func decodeRecord(records []byte) (tail *musterv1.Excerpt, rest []byte) {
	encoded, size := protowire.ConsumeBytes(records)
	if size < 0 {
		return nil, nil
	}
	rest = records[size:]
	isUnchecked := bytes.HasPrefix(encoded, runTag)
	if !isUnchecked {
		field := encoded[:min(len(encoded), len(checksumTag)+crc32.Size)]
		encoded = encoded[len(field):]
		if !bytes.Equal(field, checksumField(encoded)) {
			return nil, rest
		}
	}
	tail = &musterv1.Excerpt{}
	err := proto.Unmarshal(encoded, tail)
	if err != nil || !validTail(tail) {
		return nil, rest
	}
	return tail, rest
}
