package udp

import (
	"net"
	"testing"
	"time"
)

func TestSocketDoesNotAllocate(t *testing.T) {
	if SocketsPerAddress == 1 {
		t.Skip("this system receives packet by packet")
	}
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	client, err := net.Dial("udp", conn.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	s, err := NewSocket(conn)
	if err != nil {
		t.Fatal(err)
	}
	defer s.File.Close()
	query, reply := []byte("query"), make([]byte, 10)
	n := testing.AllocsPerRun(100, func() {
		if _, err := client.Write(query); err != nil {
			t.Fatal(err)
		}
		for !Wait(time.Minute, s.FD(), -1) { // a signal can end it
		}
		batch, err := s.Receive()
		if len(batch) != 1 || s.Backlog() > 0.1 {
			t.Fatal(len(batch), " packets: ", err)
		}
		batch[0].Reply = append(batch[0].Reply, batch[0].Query...)
		s.Send()
		if n, err := client.Read(reply); string(reply[:n]) != "query" {
			t.Fatal("no reply: ", err)
		}
	})
	if n != 0 {
		t.Errorf("%v allocations", n)
	}
}
