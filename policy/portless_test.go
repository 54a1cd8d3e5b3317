package policy

import "testing"

func TestParse(t *testing.T) {
	for text, want := range map[string]uint8{
		"gre": 47, "GRE": 47, "47/ip": 47, "0/47": 47, "vrrp": 112, "253/IP": 253,
		"": 0, "47": 0, "tcp": 0, "6/ip": 0, "44/ip": 0, "0/ip": 0, "256/ip": 0, "80/gre": 0,
	} {
		if got, ok := ParsePortless(text); got != want || ok != (want != 0) {
			t.Errorf("%q: %d, %t; want %d", text, got, ok, want)
		}
	}
	if got, _ := ParseProtocol("47"); got != 47 {
		t.Errorf("a number alone: %d, want 47", got)
	}
}

func FuzzPortlessParse(f *testing.F) {
	f.Add("gre")
	f.Add("253/ip")
	f.Fuzz(func(t *testing.T, text string) {
		protocol, ok := ParsePortless(text)
		if again, _ := ParsePortless(PortlessText(protocol)); ok && again != protocol {
			t.Errorf("%q is %d, but its text %q is %d", text, protocol, PortlessText(protocol), again)
		}
	})
}
