package xfrm

import (
	"testing"

	"golang.org/x/sys/unix"
)

// All kernels that the tests run on have the correction. Without the redirect, the frame shows what it would be
// on one that has not.
func TestProbeOfRedirect(t *testing.T) {
	t.Parallel()
	home := openNS(t)
	for name, tt := range map[string]struct {
		attach attachFunc
		want   uint8
	}{"best": {attachAnyhow, unix.PACKET_HOST}, "filter": {attachAsFilter, unix.PACKET_HOST}, "none": {nil, unix.PACKET_OTHERHOST}} {
		if got, err := redirectedPacketType(home, tt.attach); got != tt.want || err != nil {
			t.Errorf("%s: type %d, %v; want %d", name, got, err, tt.want)
		}
	}
}
