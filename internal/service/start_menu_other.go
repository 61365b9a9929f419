//go:build !windows

package service

func (startMenu) add(string) {}

func (startMenu) remove() {}
