package input

import "iter"

// StdinPath is the path that means standard input.
const StdinPath = "-"

// File is a file of manifests.
type File struct {
	Name string // for messages: its path, or "stdin"
	Text []byte // UTF-8
	// Err says why the file cannot be used, and names it. Then there is no Text.
	Err *Error
}

// Objects yields the objects of the file. An error is an [Error] with the file's name, and is the last thing yielded.
func (f File) Objects() iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		if f.Err != nil {
			yield(Object{}, f.Err)
			return
		}
		for d, err := range Documents(f.Text) {
			if err != nil {
				yield(Object{}, AsError(err).In(f.Name))
				return
			}
			for _, o := range d.Objects {
				if !yield(o, nil) {
					return
				}
			}
		}
	}
}
