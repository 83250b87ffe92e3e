package batchnode

import (
	"encoding/json"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
)

// keeperChannel is the descriptor of a node's channel to its keeper: see keeper/shared_channel.go.
type keeperChannel int

// noChannel means that the keeper is of an older release, whose binary was replaced on the disk.
const noChannel keeperChannel = 0

// takeChannel returns the channel, and keeps the processes of the job from inheriting it.
func takeChannel() keeperChannel {
	kind, err := unix.GetsockoptInt(keeper.ChannelFD, unix.SOL_SOCKET, unix.SO_TYPE)
	if err != nil || kind != unix.SOCK_SEQPACKET {
		return noChannel
	}
	unix.CloseOnExec(keeper.ChannelFD)
	return keeper.ChannelFD
}

// report never waits. A node sends too few reports to fill the socket.
func (c keeperChannel) report(r keeper.Report) {
	if c != noChannel {
		packet, _ := json.Marshal(r) // cannot fail
		_, _ = unix.SendmsgN(int(c), packet, nil, nil, unix.MSG_DONTWAIT)
	}
}

// arrivals gets a value while the channel has a notice. That of a visitor comes without Doorbell,
// since a keeper delays signals.
func (c keeperChannel) arrivals() <-chan struct{} {
	if c == noChannel {
		return nil
	}
	arrived := make(chan struct{})
	go func() {
		for {
			watched := []unix.PollFd{{Fd: int32(c), Events: unix.POLLIN}}
			_, err := unix.Poll(watched, -1)
			if err == unix.EINTR {
				continue
			}
			if err != nil || watched[0].Revents != unix.POLLIN {
				return // the keeper has gone
			}
			arrived <- struct{}{}
		}
	}()
	return arrived
}

// next returns the notices since the last call. The keeper sends each before its signal.
func (c keeperChannel) next() (notices []Notice) {
	if c == noChannel {
		return nil
	}
	packet := make([]byte, keeper.MaxPacket)
	for {
		size, _, err := unix.Recvfrom(int(c), packet, unix.MSG_DONTWAIT)
		if err != nil || size == 0 {
			return notices
		}
		var n Notice
		err = json.Unmarshal(packet[:size], &n)
		if err == nil {
			notices = append(notices, n)
		}
	}
}
