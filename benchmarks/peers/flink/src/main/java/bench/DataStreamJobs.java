package bench;

import java.time.Duration;
import java.util.regex.Pattern;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.AggregateFunction;
import org.apache.flink.api.common.typeinfo.TypeHint;
import org.apache.flink.api.java.tuple.Tuple2;
import org.apache.flink.api.java.tuple.Tuple3;
import org.apache.flink.api.java.tuple.Tuple4;
import org.apache.flink.connector.file.src.FileSource;
import org.apache.flink.connector.file.src.reader.TextLineInputFormat;
import org.apache.flink.core.fs.Path;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;
import org.apache.flink.streaming.api.windowing.assigners.TumblingEventTimeWindows;
import org.apache.flink.streaming.api.windowing.time.Time;
import org.apache.flink.util.Collector;

/** The jobs of the {@code datastream} suite. {@link Harness} describes the arguments. */
public final class DataStreamJobs {
    private static final Pattern WORD = Pattern.compile("\\w+");

    private DataStreamJobs() {}

    public static void main(String[] args) throws Exception {
        Harness.launch(args, DataStreamJobs::run);
    }

    private static void run(String job, String file, boolean print) throws Exception {
        var env = StreamExecutionEnvironment.createLocalEnvironment(1, Harness.onLoopback());
        env.getConfig().enableObjectReuse();
        DataStream<String> lines = env.fromSource(
                FileSource.forRecordStreamFormat(new TextLineInputFormat(), new Path(file)).build(),
                WatermarkStrategy.noWatermarks(), "lines");
        DataStream<?> results = switch (job) {
            case "word-count-batches", "word-count-split" -> wordCount(lines);
            case "word-count-regex" -> regexWordCount(lines);
            case "windows-aggregate" -> windows(lines);
            case "windows-reduce" -> reducedWindows(lines);
            case "map-filter-reduce" -> readings(lines);
            default -> throw new IllegalArgumentException(job);
        };
        if (print) {
            results.print();
        } else {
            results.sinkTo(new DiscardingSink<>());
        }
        env.execute(job);
    }

    /** A word count with a regular expression as the tokenizer. */
    private static DataStream<?> regexWordCount(DataStream<String> lines) {
        return lines.flatMap((String line, Collector<Tuple2<String, Long>> out) -> {
                    for (var words = WORD.matcher(line.toLowerCase()); words.find(); ) {
                        out.collect(Tuple2.of(words.group(), 1L));
                    }
                })
                .returns(new TypeHint<Tuple2<String, Long>>() {})
                .keyBy(word -> word.f0)
                .sum(1);
    }

    /** A running count for every word. */
    private static DataStream<?> wordCount(DataStream<String> lines) {
        return lines.flatMap((String line, Collector<Tuple2<String, Long>> out) -> {
                    int start = 0;
                    for (int space = line.indexOf(' '); space >= 0; space = line.indexOf(' ', start)) {
                        out.collect(Tuple2.of(line.substring(start, space), 1L));
                        start = space + 1;
                    }
                    out.collect(Tuple2.of(line.substring(start), 1L));
                })
                .returns(new TypeHint<Tuple2<String, Long>>() {})
                .keyBy(word -> word.f0)
                .sum(1);
    }

    private static DataStream<Tuple3<String, Long, Double>> timestampedReadings(DataStream<String> lines) {
        return lines.map(line -> {
                    int first = line.indexOf(',');
                    int second = line.indexOf(',', first + 1);
                    return Tuple3.of(
                            line.substring(0, first),
                            Long.parseLong(line.substring(first + 1, second)),
                            Double.parseDouble(line.substring(second + 1)));
                })
                .returns(new TypeHint<Tuple3<String, Long, Double>>() {})
                .assignTimestampsAndWatermarks(
                        WatermarkStrategy.<Tuple3<String, Long, Double>>forBoundedOutOfOrderness(
                                        Duration.ofSeconds(2))
                                .withTimestampAssigner((reading, recordTimestamp) -> reading.f1));
    }

    /** Computes the maximum and mean by accumulating the maximum, sum and count. */
    public static final class MaxAndMean
            implements AggregateFunction<
                    Tuple3<String, Long, Double>, Tuple4<String, Double, Double, Long>,
                    Tuple3<String, Double, Double>> {
        @Override
        public Tuple4<String, Double, Double, Long> createAccumulator() {
            return Tuple4.of(null, Double.NEGATIVE_INFINITY, 0.0, 0L);
        }

        @Override
        public Tuple4<String, Double, Double, Long> add(
                Tuple3<String, Long, Double> reading, Tuple4<String, Double, Double, Long> acc) {
            acc.f0 = reading.f0;
            acc.f1 = Math.max(acc.f1, reading.f2);
            acc.f2 += reading.f2;
            acc.f3 += 1;
            return acc;
        }

        @Override
        public Tuple3<String, Double, Double> getResult(Tuple4<String, Double, Double, Long> acc) {
            return Tuple3.of(acc.f0, acc.f1, acc.f2 / acc.f3);
        }

        @Override
        public Tuple4<String, Double, Double, Long> merge(
                Tuple4<String, Double, Double, Long> a, Tuple4<String, Double, Double, Long> b) {
            return Tuple4.of(a.f0, Math.max(a.f1, b.f1), a.f2 + b.f2, a.f3 + b.f3);
        }
    }

    /** Maximum and mean over 10 s windows, with an AggregateFunction. */
    private static DataStream<?> windows(DataStream<String> lines) {
        return timestampedReadings(lines)
                .keyBy(reading -> reading.f0)
                .window(TumblingEventTimeWindows.of(Time.seconds(10)))
                .aggregate(new MaxAndMean());
    }

    /** The same windows with reduce instead of aggregate. */
    private static DataStream<?> reducedWindows(DataStream<String> lines) {
        return timestampedReadings(lines)
                .map(reading -> Tuple4.of(reading.f0, reading.f2, reading.f2, 1L))
                .returns(new TypeHint<Tuple4<String, Double, Double, Long>>() {})
                .keyBy(reading -> reading.f0)
                .window(TumblingEventTimeWindows.of(Time.seconds(10)))
                .reduce((a, b) -> Tuple4.of(a.f0, Math.max(a.f1, b.f1), a.f2 + b.f2, a.f3 + b.f3));
    }

    /** Map, filter, key_by and reduce with user functions. */
    private static DataStream<?> readings(DataStream<String> lines) {
        return lines.map(line -> {
                    int first = line.indexOf(',');
                    int second = line.indexOf(',', first + 1);
                    double celsius = Double.parseDouble(line.substring(second + 1));
                    return Tuple2.of(line.substring(0, first), celsius * 1.8 + 32.0);
                })
                .returns(new TypeHint<Tuple2<String, Double>>() {})
                .filter(reading -> reading.f1 > 50.0)
                .keyBy(reading -> reading.f0)
                .reduce((a, b) -> Tuple2.of(a.f0, a.f1 + b.f1));
    }
}
