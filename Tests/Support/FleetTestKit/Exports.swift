// Nearly every test with a ledger uses several capabilities, and reads the result as an operator does.

@_exported import AllCapabilities
@_exported import BacklogCapability
@_exported import FleetDuties
@_exported import FleetOperator
@_exported import RetentionCapability
@_exported import SchedulesCapability
@_exported import StepsCapability
@_exported import WorkflowsCapability
