package keeper

// A batch node does a part of its keeper's work: it passes on signals, and writes the user's output
// file. So the two share a channel, which needs no disk and no agent. It is a socket of the type
// SOCK_SEQPACKET, and each packet is one object in JSON:
//
//	DIRECTION      PACKET
//	to the node    a notice of Program.Tell, or {"Stop": REASON} before a stop by the host
//	to the keeper  a Report

const (
	// ChannelFD is the descriptor at which the program of a Spec with a Channel has its end.
	ChannelFD = 3
	// MaxPacket bounds a packet on the channel, in bytes.
	MaxPacket = 32 << 10
)

// A Report is a packet from a program to its keeper. It adds to the earlier reports.
type Report struct {
	// EndingFile must say why Muster has ended the program. It may be relative, as a LogFile.
	EndingFile []byte `json:",omitempty"`
	// StopIsExplained means that this file needs no line about the stop.
	StopIsExplained bool `json:",omitempty"`
	// WriteError becomes Status.LogFileError.
	WriteError string `json:",omitempty"`
	// Cancelled becomes Status.Cancelled, and ByCaller likewise.
	Cancelled, ByCaller bool `json:",omitempty"`
}
