// What the fragments in the docs can use without declaring it. See snippets.py. This is compiled, but never run.

import GAIAFleetMonitoring
import GAIAFleetTesting

func given<Value>() -> Value { fatalError("the prelude is never run") }

// MARK: The library's own values

var context: JobContext { given() }
var client: FleetClient { given() }
var settings: FleetConfiguration { given() }
var logger: Logger { given() }
var recorder: JobRecorder { given() }
var url: String { given() }

// MARK: Job types

/// Saves each example the name of its type.
protocol ExampleJob: JobParameters {}

extension ExampleJob {
    static var type: JobType { "example.job.v1" }
}

struct Greeting: Codable { var text: String }

struct Greet: ExampleJob {
    typealias Output = Greeting
    var name: String
}

var greet: JobDefinition { given() }

struct Crawl: ExampleJob { var pages: [String] }
struct Fetch: ExampleJob { var page: String }
struct Report: ExampleJob {}

var pages: [String] { given() }

// MARK: A shop

struct Payment: Codable {}

struct Approval: Codable {
    static let refused = Approval(by: "")
    var by: String
}

struct Label: Codable {
    init(_: String) {}
}

struct Order: ExampleJob {
    typealias Output = Label
    static let approved = JobSignal<Approval>("approved")
    var id: Int
    var status = ""
}

struct Parcel: Codable { var id: Int }

struct Ship: ExampleJob {
    typealias Output = Label
    init(_: Parcel) {}
    init(_: Order) {}
    init(_: Order, _: Payment, _: Approval) {}
}

/// Stands for any service that a handler calls.
struct Outside {
    func charge(_: Order) async throws -> Payment { given() }
    func refund(_: Payment) async throws {}
    func reserve(_: Order) async throws -> Int { given() }
    func send(_: Order, _: String = "") async throws {}
    func execute(_: String, parameters: [String]) async throws {}
}

let (bank, store, mailer, printer, connection) = (Outside(), Outside(), Outside(), Outside(), Outside())
var order: Order { given() }
var parcels: [Parcel] { given() }
var shop: String { given() }
var invoice: Int { given() }
var id: Int { given() }
var name: String { given() }

func write(_: Int, fencingToken: Int64) async throws {}
func find(_: Int) async throws -> String? { given() }
func signUp(_: String, _: FleetClient) async throws {}

// MARK: A trip

struct Trip {}
struct Booking: Codable {}

struct Flight: ExampleJob {
    typealias Output = Booking
    init(_: Trip) {}
}

typealias Hotel = Flight
typealias BookFlight = Flight

struct CancelFlight: ExampleJob {
    init(_: Booking) {}
}

var trip: Trip { given() }
