import FleetModel
import FleetTestKit
import Synchronization

/// A ledger for one attempt. It notes each request, and answers it as the real one answers a new step.
final class ScriptedSteps: StepLedger {
    struct Ship: JobParameters {
        typealias Output = Int
        static let type: JobType = "shop.ship.v1"
        var count = 1
    }

    let log = ObservedValue<[String]>([])
    /// The last request with each line of the log.
    let requests = Mutex<[String: (write: StepWrite, options: StepOptions)]>([:])
    /// The step that the last failure has named.
    let failedStep = Mutex<String?>(nil)
    private let rows: [String: RecordedStep]
    private let answers: [String: StepAnswer]

    /// - Parameter answers: other answers, by the line in the log.
    init(rows: [String: RecordedStep] = [:], answers: [String: StepAnswer] = [:]) {
        (self.rows, self.answers) = (rows, answers)
    }

    convenience init(finished: [String: (kind: StepKind, answer: StepAnswer)], answers: [String: StepAnswer] = [:]) {
        self.init(
            rows: finished.mapValues { RecordedStep(kind: $0.kind, answer: $0.answer, number: 1) }, answers: answers)
    }

    func recordedSteps() async throws -> [[UInt8]: RecordedStep] {
        log.update { $0.append("read") }
        return Dictionary(uniqueKeysWithValues: rows.map { (Array($0.key.utf8), $0.value) })
    }

    func write(_ write: StepWrite, step name: String, options: StepOptions) async throws -> StepAnswer {
        let answer: StepAnswer =
            switch write {
            case .record(let output, _):
                options.outputError.map { StepAnswer.unstorable(reason: $0) } ?? .succeeded(output: output)
            case .start: options.isRepeatable ? .running : .started
            case .forget: .forgotten
            case .fail(let failure):
                failure.kind == .permanent ? .failed(error: write.value ?? "") : .retrying(failures: 1)
            case .declare, .skip, .stop: .succeeded(output: "null")
            case .sleep, .sleepUntil, .signal, .call, .resume, .first: .waiting
            }
        let line = "\(write.verb) \(name)"
        requests.withLock { $0[line] = (write, options) }
        log.update { $0.append(line) }
        return answers[line] ?? answer
    }

    func request(_ line: String) -> (write: StepWrite, options: StepOptions)? { requests.withLock { $0[line] } }

    /// Runs a handler, and describes its outcome.
    func run(
        isStopping: Bool = false, isRepeatable: Bool = true, interruption: Interruption? = nil,
        undoReason: String? = nil,
        patience: Duration = .zero, revisions: RawJSON? = nil, middleware: [any JobMiddleware] = [],
        _ handler: @escaping @Sendable (JobContext) async throws -> Int
    ) async throws -> String {
        let steps = AttemptSteps(self, hasSteps: !rows.isEmpty, undoReason: undoReason, patience: patience) {
            isStopping
        } onLostTask: { [log] _ in
            log.update { $0.append("lost task") }
        }
        let context = JobContext(
            type: Ship.type, key: "k", attempt: 1, token: 7, subject: nil, traceparent: nil, revisions: revisions,
            steps: steps)
        let definition = JobDefinition(Ship.self, isRepeatable: isRepeatable) {
            (_: Ship, context: JobContext) async throws -> Int in try await handler(context)
        }
        let job = try definition.using(middleware).prepare(Array(#"{"count":1}"#.utf8))
        let outcome: Outcome
        do { outcome = Outcome(output: try await job(context), bytesMax: 100) } catch {
            outcome = Outcome(error: error, of: job)
        }
        let end = steps.end(outcome, after: interruption, timeout: .seconds(1))
        if case .failed(let failure) = end { failedStep.withLock { $0 = failure.step } }
        return switch end {
        case .succeeded(let output): output
        case .failed(let failure): "\(failure.kind.name) \(failure.code)"
        case .stepFailed(let failure, _, _): "retry \(failure.step ?? "") \(failure.code)"
        case .succeededWithoutOutput: "no output"
        case .snoozed: "snoozed"
        case .suspended: "suspended"
        case .cancelled: "cancelled"
        case .handedBack: "handed back"
        }
    }
}
