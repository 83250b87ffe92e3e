// Package version finds out whether a cluster understands a request.
//
// Servers drop the fields that they do not know, so a client must not send a field to a cluster
// whose rules are older than that field. The number of a field tells which rules it needs: those
// from 200 to 299 need version 2, those from 300 to 399 version 3, and so on. The same holds for
// the values of enums. So clients in any language need no table. A new field has a lower number
// only if dropping it does no harm.
package version

import (
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	// Current is the newest version of the rules whose requests a client of this tree can make.
	Current = 8
	// Oldest is the oldest version of the rules under which a cluster serves requests. It is also the
	// oldest version that a server, an agent or a client may have.
	Oldest = 7
	// OldestRelease is the first release that has version Oldest.
	OldestRelease = "v1.6.0"
	// Key is the metadata in which a client sends Current.
	Key = "muster-version"
	// Default is the version of a client without that metadata, such as curl. Servers accept it, but
	// send it no message that needs a newer version.
	Default = 1

	numbersPerVersion = 100
)

// OfCaller returns the version that the values of the metadata Key declare.
func OfCaller(values []string) uint32 {
	for _, text := range values {
		if declared, err := strconv.ParseUint(text, 10, 32); err == nil {
			return max(uint32(declared), Default)
		}
	}
	return Default
}

// Needed returns the oldest version of the rules that understands all of a request. If that is
// above 1, field is the path of a field that needs it, for example "spec.needs".
func Needed(request proto.Message) (version uint32, field string) {
	return needed(request.ProtoReflect())
}

func needed(m protoreflect.Message) (version uint32, field string) {
	version = 1
	m.Range(func(f protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		note := func(v uint32, below string) {
			if v > version {
				if version, field = v, string(f.Name()); below != "" {
					field += "." + below
				}
			}
		}
		note(uint32(f.Number()/numbersPerVersion), "")
		switch {
		case f.Message() == nil && f.Enum() == nil:
		case f.IsList():
			for i := range value.List().Len() {
				note(neededBy(f, value.List().Get(i)))
			}
		default:
			note(neededBy(f, value))
		}
		return true
	})
	return version, field
}

// neededBy is needed for one value of a field with messages or enums. No version needs a value that
// the enum does not have: servers refuse that as invalid.
func neededBy(f protoreflect.FieldDescriptor, value protoreflect.Value) (uint32, string) {
	if f.Message() != nil {
		return needed(value.Message())
	}
	if f.Enum().Values().ByNumber(value.Enum()) == nil || value.Enum() < 0 {
		return 1, ""
	}
	return uint32(value.Enum() / numbersPerVersion), ""
}
