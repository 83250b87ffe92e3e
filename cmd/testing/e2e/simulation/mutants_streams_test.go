package simulation

var streamMutants = []mutant{
	{"a stream does not send again what was dropped", "streams", "transport/client/exec_stream.go", []string{
		"s.sent, s.rewound = s.acked, true", "s.rewound = true",
	}},
	{"a stream takes repeated bytes for new ones", "streams", "transport/client/exec_stream.go", []string{
		"s.in.Write(data[known:])", "s.in.Write(data)",
	}},
}
