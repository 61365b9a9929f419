package detached

import (
	"fmt"

	"github.com/go-ole/go-ole"
	"github.com/go-ole/go-ole/oleutil"
)

// object is an automation object of COM, or the first error on the way to it.
type object struct {
	dispatch *ole.IDispatch
	err      error
	result   *object // of get
}

// newShell returns a Shell.Application in this process.
func newShell() *object {
	unknown, err := oleutil.CreateObject("Shell.Application")
	if err != nil {
		return &object{err: err}
	}
	defer unknown.Release()

	dispatch, err := unknown.QueryInterface(ole.IID_IDispatch)
	return &object{dispatch: dispatch, err: err}
}

// get returns the object that a property or a method gives. It may be called only once.
func (o *object) get(name string, args ...any) *object {
	value, err := o.invoke(name, args)
	o.result = &object{dispatch: value.ToIDispatch(), err: err}
	if err == nil && o.result.dispatch == nil {
		o.result.err = fmt.Errorf("%s has no result", name)
	}
	return o.result
}

// call calls a method that has no result.
func (o *object) call(name string, args ...any) error {
	_, err := o.invoke(name, args)
	return err
}

func (o *object) invoke(name string, args []any) (*ole.VARIANT, error) {
	if o.err != nil {
		return new(ole.VARIANT), o.err
	}
	value, err := o.dispatch.InvokeWithOptionalArgs(name, ole.DISPATCH_METHOD|ole.DISPATCH_PROPERTYGET, args)
	if err != nil {
		return new(ole.VARIANT), fmt.Errorf("%s: %w", name, err)
	}
	return value, nil
}

// release releases the object, and those that get has returned.
func (o *object) release() {
	for ; o != nil && o.err == nil; o = o.result {
		o.dispatch.Release()
	}
}
