package fsm

import (
	"reflect"
	"strings"
	"testing"
	"unsafe"
)

// StateFields returns the names of the fields that the state consists of: all but indexes, and those that say where
// in the log it is.
func StateFields() (names []string) {
	for _, f := range reflect.VisibleFields(reflect.TypeFor[tables]()) {
		switch f.Name {
		case "cluster", "revision", "chain", "timeNS", "rows", "journal", "recorded", "remoteIdentities":
			continue
		}
		if isIndex := isSorted(f) && !strings.Contains(f.Type.Name(), ".cell["); len(f.Index) == 1 && !isIndex {
			names = append(names, f.Name)
		}
	}
	return names
}

func isSorted(f reflect.StructField) bool { return strings.HasPrefix(f.Type.Name(), "sorted[") }

func fieldOf(t *tables, name string) reflect.Value {
	f := reflect.ValueOf(t).Elem().FieldByName(name)
	return reflect.NewAt(f.Type(), unsafe.Pointer(f.UnsafeAddr())).Elem()
}

// Without returns the View with one field as it is in an empty state.
func (v View) Without(field string) View {
	t := *v.tables()
	fieldOf(&t, field).Set(fieldOf(&noTables, field))
	return View{&t}
}

func TestAViewCopiesEveryTree(t *testing.T) {
	s := New(testCluster)
	for _, f := range reflect.VisibleFields(reflect.TypeFor[tables]()) {
		if isSorted(f) && fieldOf(&s.tables, f.Name).Equal(fieldOf(s.View().t, f.Name)) {
			t.Errorf("tables.%s: add it to tableList or indexList", f.Name)
		}
	}
}
