package earlier

import (
	"cmp"
	"errors"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// schema lists the fields of each message in a state file of the earlier release, from number 1 on.
// Their types and the values of enums have not changed.
var schema = map[protoreflect.Name]string{
	"Record": "core node world proc detached stop stop_target ended request event host_rank",
	"CoreRecord": `cluster_id epoch number generation machine_version execution_id phase clock_ns grace_until_ns settings last_world_dropped
		last_request_dropped digest bare_term_starts system_stop last_detached_removal restore_epoch brake events_dropped`,
	"Settings": `timeouts grace_ns orphan_ns orphan_stop stop_margin_ns request_window_ns request_table_size retention_ns ended_worlds
		brake_percent brake_minimum events world_events`,
	"Timeouts":   "report_interval_ns lease_ns start_ns eviction_ns delivery_ns proc_timeout_ns",
	"Brake":      "state since_ns since_unix_ms silent agents",
	"NodeRecord": "server_id name address version machine_version",
	"WorldRecord": `world generation created spec timeouts labels label_revision condition last_removal stop spec_since_ns ended end
		first_cause master_address master_port earlier_causes master_host`,
	"WorldSpec": "world shape procs_per_host exec on_failure timeouts address",
	"Shape":     "dims open",
	"Exec":      "program args variables working_directory ready_join devices_per_proc master_port",
	"Label":     "key value",
	"Condition": "status since_ns since_unix_ms reason was_live",
	"Cause":     "rank machine exit text at_ns at_unix_ms",
	"Exit":      "code signal failure last_lines",
	"ProcRecord": `proc nonce key machine address labels mode health cause timeouts failed_actors failed_actor_count last_report_ns
		highest_order assignment`,
	"ProcRef":     "world role rank incarnation",
	"FailedActor": "actor pid cause",
	"Assignment":  "state order due_ns claimed exit claim_number",
	"StopRecord":  "operation reason everything deadline_ns proc_timeout_ns generations done done_ns",
	"StopTarget":  "proc order accepted done outcome actors_stopped actors_aborted operation via due_ns place",
	"Event":       "number kind clock_ns wall_ms world generation ranks role status text",
}

// renamed has the present names of the fields whose names have changed.
var renamed = map[string]string{"WorldRecord.spec_since_ns": "attempt_since_ns"}

// dropped has the fields that are not carried over, each with the reason.
var dropped = map[string]string{
	"Record.request":         "a restore never takes over the answers to requests: it refuses all retries that are older",
	"Record.host_rank":       "hosts no longer have ranks in a world; the member record of a host has its key, too",
	"Assignment.due_ns":      "it times the delivery of an order to an earlier agent, which no later server can reach",
	"StopRecord.generations": "WorldRecord.stop has the same fact",
}

// successor is the present field for an earlier one.
type successor struct {
	number protowire.Number // 0 if the field is dropped
	fields []successor      // of a message, by their earlier numbers less 1
}

var recordFields = sync.OnceValue(func() []successor { return successors((&musterv1.Record{}).ProtoReflect().Descriptor()) })

func successors(message protoreflect.MessageDescriptor) (fields []successor) {
	for _, name := range strings.Fields(schema[message.Name()]) {
		var s successor
		if path := string(message.Name()) + "." + name; dropped[path] == "" {
			field := message.Fields().ByName(protoreflect.Name(cmp.Or(renamed[path], name)))
			if s.number = field.Number(); field.Message() != nil {
				s.fields = successors(field.Message())
			}
		}
		fields = append(fields, s)
	}
	return fields
}

var errMalformed = errors.New("a record cannot be read")

// DecodeRecord decodes a record of an earlier state file. It returns nil for a kind of record that
// is not carried over.
func DecodeRecord(body []byte) (*musterv1.Record, error) {
	kind, wireType, size := protowire.ConsumeField(body)
	if size != len(body) || wireType != protowire.BytesType || int(kind) > len(recordFields()) {
		return nil, errMalformed
	}
	body, err := renumber(body, recordFields())
	if err != nil || len(body) == 0 {
		return nil, err
	}
	record := &musterv1.Record{}
	if (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(body, record) != nil {
		return nil, errMalformed
	}
	return record, nil
}

// renumber returns a message with the present numbers. It omits unknown fields: the earlier servers
// stored those of a request without acting on them, and their numbers may have a meaning now.
func renumber(message []byte, fields []successor) ([]byte, error) {
	out := make([]byte, 0, len(message))
	for len(message) > 0 {
		number, wireType, size := protowire.ConsumeField(message)
		if size < 0 {
			return nil, errMalformed
		}
		value := valueOf(message[:size])
		message = message[size:]
		if int(number) > len(fields) || fields[number-1].number == 0 {
			continue
		}
		to := fields[number-1]
		out = protowire.AppendTag(out, to.number, wireType)
		if to.fields == nil || wireType != protowire.BytesType {
			out = append(out, value...)
			continue
		}
		inner, _ := protowire.ConsumeBytes(value)
		inner, err := renumber(inner, to.fields)
		if err != nil {
			return nil, err
		}
		out = protowire.AppendBytes(out, inner)
	}
	return out, nil
}
