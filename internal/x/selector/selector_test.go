package selector

import (
	"testing"

	"k8s.io/apimachinery/pkg/labels"
)

func TestSelector(t *testing.T) {
	labels := map[string]string{"app": "web", "tier": "front", "old": ""}
	for selector, want := range map[string]bool{
		"": true, "app=web": true, "app==web": true, "app=db": false, "app!=web": false, "app!=db": true, "none!=x": true,
		"app=web,tier=back": false, "app=web, tier in (back, front)": true, "tier notin (back,front)": false, "none notin (a)": true,
		"old": true, "!old": false, "!none": true, "none": false, "old=": true,
	} {
		s, err := Parse(selector)
		if err != nil {
			t.Errorf("%q: %v", selector, err)
		} else if got := s.Matches(labels); got != want {
			t.Errorf("%q: %v, want %v", selector, got, want)
		}
	}
	for _, bad := range []string{",", "a,,b", "a=b,", "a in b", "a in (b", "!a=b", "a b", "=b", "a=b=c"} {
		if _, err := Parse(bad); err == nil {
			t.Errorf("%q: is taken for a selector", bad)
		}
	}
}

func TestSelectorsThatKubernetesRefuses(t *testing.T) {
	for _, text := range []string{"zone=eu/west", "k8s:app=web", "reserved:world"} {
		_, err := Parse(text)
		_, theirErr := labels.Parse(text)
		if err != nil || theirErr == nil {
			t.Errorf("%q: the error is %v here, and %v in Kubernetes", text, err, theirErr)
		}
	}
}
