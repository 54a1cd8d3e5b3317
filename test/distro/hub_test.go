//go:build distro

package distro

import (
	"bytes"
	"net"
	"path/filepath"
	"testing"
)

// hubSocket is the name of the socket to which the cards send their frames.
const hubSocket = "hub"

// runHub passes each frame to the sockets of all other cards. A card that does not read loses frames, and stops no other.
func runHub(t *testing.T, dir string, cards ...string) {
	hub, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, hubSocket)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { hub.Close() })
	queues := map[string]chan []byte{}
	for _, card := range cards {
		queue := make(chan []byte, 1024)
		queues[card] = queue
		go deliver(card, queue)
	}
	go func() {
		for frame := make([]byte, 1<<16); ; {
			n, from, err := hub.ReadFromUnix(frame)
			for card, queue := range queues {
				if err != nil {
					close(queue)
				} else if card != from.Name && len(queue) < cap(queue) {
					queue <- bytes.Clone(frame[:n])
				}
			}
			if err != nil {
				return
			}
		}
	}()
}

// deliver drops frames while the card's machine is off.
func deliver(card string, queue <-chan []byte) {
	for frame := range queue {
		if c, err := net.Dial("unixgram", card); err == nil {
			_, _ = c.Write(frame)
			c.Close()
		}
	}
}
