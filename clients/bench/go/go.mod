module bench

go 1.25

require horolog v0.0.0

replace horolog => ../../go
