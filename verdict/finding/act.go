package finding

import "strings"

// Act returns what an event of a kind has done to the object of its stream, which may be "".
func Act(eventKind, stream string) *Finding {
	act := &Finding{Kind: Changed, Subject: objectOf(stream)}
	switch {
	case strings.HasSuffix(eventKind, "-created"):
		act.Kind = Created
	case strings.HasSuffix(eventKind, "-deleted"):
		act.Kind = Deleted
	}
	return act
}

// objectOf returns "policy shop/db" for the stream "policy/cnp/shop/db".
func objectOf(stream string) string {
	topic, name, _ := strings.Cut(stream, "/")
	if topic == "policy" {
		_, name, _ = strings.Cut(name, "/")
	}
	return strings.TrimSpace(topic + " " + name)
}
