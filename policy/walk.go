package policy

import (
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/phrase"
)

// maxErrors is how many problems Parse reports at most.
const maxErrors = input.MaxProblems

// walker reads values and collects their problems.
type walker struct {
	source   string
	document int
	cluster  string
	// namespace is that of the present policy; empty if it is for the whole cluster.
	namespace string
	errs      []error
	warnings  []Warning
	pruned    bool // fields of the present policy were removed
}

func (w *walker) add(class error, code Code, line int, path, problem, remedy string) {
	switch {
	case len(w.errs) > maxErrors:
		return
	case len(w.errs) == maxErrors:
		code, path, problem, remedy = CodeStricter, "", "too many problems; only the first are listed", ""
	}
	w.errs = append(w.errs, &FieldError{
		Source: w.source, Line: line, Document: w.document,
		Path: path, Problem: problem, Remedy: remedy, Code: code, class: class,
	})
}

func (w *walker) invalid(line int, path, problem, remedy string) {
	w.add(ErrInvalid, CodeOther, line, path, problem, remedy)
}

// stricter is invalid for a check that Cilium does not have.
func (w *walker) stricter(line int, path, problem, remedy string) {
	w.add(ErrInvalid, CodeStricter, line, path, problem, remedy)
}

func (w *walker) unsupported(line int, path, problem, remedy string) {
	w.add(ErrUnsupported, CodeOther, line, path, problem, remedy)
}

func (w *walker) warn(line int, path, text, remedy string) {
	w.addWarning(CodeOther, line, path, text, remedy)
}

func (w *walker) addWarning(code Code, line int, path, text, remedy string) {
	w.warnings = append(w.warnings, Warning{w.source, line, w.document, path, text, remedy, code})
}

// schema has the known fields of a mapping.
type schema struct {
	fields      []string
	unsupported map[string]refusal
	hints       map[string]string // for wrong fields that people often write: where they belong
}

// refusal says why varve does not support a field of Cilium, and what to write instead.
type refusal struct{ reason, remedy string }

// object is a mapping whose fields were checked.
type object struct {
	path string
	v    *value
}

// object checks that v is a mapping and has only known fields. As in Kubernetes, a known
// field that is null counts as missing.
func (w *walker) object(v *value, path string, s schema) (object, bool) {
	if v.kind != kindMap {
		w.invalid(v.line, path, "must be a mapping, is "+v.kind.String(), "")
		return object{}, false
	}
	w.pruneInert(v, path, s)
	for _, f := range v.fields {
		if slices.Contains(s.fields, f.key) {
			continue
		}
		why, known := s.unsupported[f.key]
		switch {
		case known && f.val.kind == kindNull:
		case known:
			w.unsupported(f.line, fieldPath(path, f.key), "field "+f.key+" is not supported: "+why.reason, why.remedy)
		default:
			remedy, code := s.suggest(f.key)
			w.add(ErrUnsupported, code, f.line, fieldPath(path, f.key), "unknown field "+strconv.Quote(f.key)+", not supported", remedy)
		}
	}
	return object{path, v}, true
}

// get returns a field's value and path. The value is nil if the field is missing or null.
func (o object) get(name string) (*value, string) {
	for _, f := range o.v.fields {
		if f.key == name && f.val.kind != kindNull {
			return f.val, fieldPath(o.path, name)
		}
	}
	return nil, fieldPath(o.path, name)
}

func (s schema) suggest(key string) (remedy string, code Code) {
	if hint := s.hints[key]; hint != "" {
		return hint, CodeOther
	}
	best, bestDistance := "", 3
	for _, name := range s.fields {
		d := phrase.Distance(strings.ToLower(key), strings.ToLower(name))
		if d < bestDistance {
			best, bestDistance = name, d
		}
	}
	if best != "" {
		return "did you mean " + best + "?", CodeMisspelt
	}
	return "known here: " + strings.Join(s.fields, ", "), CodeOther
}

// list returns the items of v with their positions. It refuses and skips items that are
// null, because they would silently count as empty.
func (w *walker) list(v *value, path string, most int) iter.Seq2[int, *value] {
	items := v.items
	if v.kind != kindList {
		w.invalid(v.line, path, "must be a list, is "+v.kind.String(), "")
	} else if len(items) > most {
		// The small limits are Cilium's.
		w.add(ErrInvalid, stricterIf(most > maxPortsEntry), v.line, path, fmt.Sprintf("%d entries, at most %d are allowed", len(items), most), "")
		items = nil
	}
	for i, item := range items {
		if item.kind == kindNull {
			w.invalid(item.line, indexPath(path, i), "the entry is null", "remove it or write it out")
		}
	}
	return func(yield func(int, *value) bool) {
		for i, item := range items {
			if item.kind != kindNull && !yield(i, item) {
				return
			}
		}
	}
}

// str returns a string. It refuses yes, off and similar words without quotes: kubectl reads
// YAML 1.1, for which they are booleans.
func (w *walker) str(v *value, path string) (string, bool) {
	if v.kind != kindString {
		w.invalid(v.line, path, "must be a string, is "+v.kind.String(), "put it in quotes")
		return "", false
	}
	if v.plain {
		switch strings.ToLower(v.text) {
		case "y", "n", "yes", "no", "on", "off":
			w.invalid(v.line, path, "without quotes, "+v.text+" is a boolean for Kubernetes", "put it in quotes")
			return "", false
		}
	}
	return v.text, true
}

func (w *walker) boolean(v *value, path string) (_, ok bool) {
	if v.kind != kindBool {
		w.invalid(v.line, path, "must be true or false", "")
		return false, false
	}
	return v.text == "true", true
}

func (w *walker) integer(v *value, path string, low, high int64) (int64, bool) {
	i, err := strconv.ParseInt(v.text, 10, 64)
	if v.kind != kindInt && v.kind != kindFloat && !v.isQuotedNumber() || err != nil || i < low || i > high {
		w.invalid(v.line, path, fmt.Sprintf("must be a number from %d to %d", low, high), "")
		return 0, false
	}
	if v.kind == kindString {
		w.warn(v.line, path, "a string; Kubernetes wants a number", "write "+v.text+" without quotes")
	}
	return i, true
}

func (v *value) isQuotedNumber() bool { return v.kind == kindString && input.IsDecimal(v.text) }

// stringMap checks that v maps strings to strings.
func (w *walker) stringMap(v *value, path string) {
	if v.kind != kindMap {
		w.invalid(v.line, path, "must be a mapping, is "+v.kind.String(), "")
		return
	}
	for _, f := range v.fields {
		if f.val.kind != kindNull {
			w.str(f.val, fieldPath(path, f.key))
		}
	}
}
