package trust

import (
	"crypto/x509"
	"fmt"
	"time"
)

// maxSkew is how far a machine's clock may differ from the cluster's. With NTP the difference is a few
// milliseconds.
const maxSkew = time.Minute

// clockError says that this machine's clock differs from the cluster's.
type clockError struct {
	Off  time.Duration // positive: ahead of the others
	Show time.Time     // the time on this machine
	Hint string        // how the difference was noticed; may be empty
}

func (e *clockError) Error() string {
	where := "ahead"
	if e.Off < 0 {
		where = "behind"
	}
	hint := ""
	if e.Hint != "" {
		hint = ", " + e.Hint
	}
	return fmt.Sprintf("the clock of this machine is %v off (%s): it shows %s%s; set it, with NTP say",
		e.Off.Abs().Round(time.Second), where, e.Show.UTC().Format(time.RFC3339), hint)
}

// CheckClock compares the time of this machine with the time that a node of the cluster has just sent. If
// they differ by more than a minute, it returns an error.
func CheckClock(here, cluster time.Time) error {
	if off := here.Sub(cluster); off.Abs() > maxSkew {
		return &clockError{Off: off, Show: here}
	}
	return nil
}

// checkClock checks the validity time of a server's certificate. Nodes renew their certificates long before
// they expire. So if a certificate is not valid now, most likely this machine's clock is wrong.
func checkClock(c *x509.Certificate, now time.Time) error {
	switch {
	case now.Before(c.NotBefore):
		issued := c.NotBefore.Add(backdated)
		return &clockError{now.Sub(issued), now, "and the other side's certificate was issued at " + issued.UTC().Format(time.RFC3339)}
	case now.After(c.NotAfter):
		return &clockError{now.Sub(c.NotAfter), now, "and the other side's certificate was valid until " + c.NotAfter.UTC().Format(time.RFC3339)}
	}
	return nil
}

// CheckTime returns an error if a client's certificate has expired.
func CheckTime(c *x509.Certificate, now time.Time) error {
	if now.After(c.NotAfter) {
		return fmt.Errorf("the certificate expired at %s; ask an admin for a new one", c.NotAfter.UTC().Format(time.RFC3339))
	}
	return nil
}
