package bench;

import java.nio.file.Files;
import java.util.ArrayList;
import java.util.List;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.AggregateFunction;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.serialization.SimpleStringEncoder;
import org.apache.flink.api.common.state.ListState;
import org.apache.flink.api.common.state.ListStateDescriptor;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.api.common.typeinfo.TypeHint;
import org.apache.flink.api.common.typeinfo.TypeInformation;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.java.tuple.Tuple2;
import org.apache.flink.api.java.tuple.Tuple3;
import org.apache.flink.api.java.tuple.Tuple4;
import org.apache.flink.api.java.tuple.Tuple5;
import org.apache.flink.connector.file.sink.FileSink;
import org.apache.flink.connector.file.src.FileSource;
import org.apache.flink.connector.file.src.reader.TextLineInputFormat;
import org.apache.flink.core.fs.Path;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.KeyedProcessFunction;
import org.apache.flink.streaming.api.functions.co.KeyedCoProcessFunction;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;
import org.apache.flink.streaming.api.functions.windowing.ProcessWindowFunction;
import org.apache.flink.streaming.api.windowing.assigners.EventTimeSessionWindows;
import org.apache.flink.streaming.api.windowing.assigners.SlidingEventTimeWindows;
import org.apache.flink.streaming.api.windowing.assigners.TumblingEventTimeWindows;
import org.apache.flink.streaming.api.windowing.time.Time;
import org.apache.flink.streaming.api.windowing.windows.TimeWindow;
import org.apache.flink.util.Collector;

/**
 * Runs the Nexmark queries of the {@code nexmark} suite on Flink's MiniCluster.
 *
 * <p>Usage: Nexmark QUERY FILE REPEATS TINY (see Harness), or Nexmark print QUERY FILE
 */
public final class Nexmark {
    private Nexmark() {}

    public static void main(String[] args) throws Exception {
        Harness.launch(args, Nexmark::run);
    }

    private static void run(String query, String file, boolean print) throws Exception {
        var env = StreamExecutionEnvironment.createLocalEnvironment(1, Harness.onLoopback());
        env.getConfig().enableObjectReuse();
        DataStream<String> lines = env.fromSource(
                FileSource.forRecordStreamFormat(new TextLineInputFormat(), new Path(file)).build(),
                WatermarkStrategy.noWatermarks(), "events");
        DataStream<?> results = query(query, lines);
        if (print) {
            results.print();
        } else if (query.equals("q10")) {
            var directory = Files.createTempDirectory("nexmark");
            @SuppressWarnings("unchecked")
            var rows = (DataStream<String>) results;
            rows.sinkTo(FileSink.forRowFormat(new Path(directory.toUri()), new SimpleStringEncoder<String>()).build());
        } else {
            results.sinkTo(new DiscardingSink<>());
        }
        env.execute(query);
    }

    private static DataStream<?> query(String name, DataStream<String> lines) {
        return switch (name) {
            case "q0" -> bids(lines);
            case "q1" -> bids(lines).map(b -> Tuple4.of(b.f0, b.f1, b.f2 * 0.908, b.f3))
                    .returns(new TypeHint<Tuple4<Long, Long, Double, Long>>() {});
            case "q2" -> bids(lines).filter(b -> b.f0 % 123 == 0).map(b -> Tuple2.of(b.f0, b.f2))
                    .returns(new TypeHint<Tuple2<Long, Long>>() {});
            case "q3" -> persons(lines)
                    .filter(p -> p.f3.equals("OR") || p.f3.equals("ID") || p.f3.equals("CA"))
                    .connect(auctions(lines).filter(a -> a.f2 == 10))
                    .keyBy(p -> p.f0, a -> a.f1)
                    .process(new LocalItems());
            case "q4" -> winningBids(lines).map(w -> Tuple3.of(w.f2, w.f4, 1L))
                    .returns(new TypeHint<Tuple3<Long, Long, Long>>() {})
                    .keyBy(p -> p.f0)
                    .reduce((a, b) -> Tuple3.of(a.f0, a.f1 + b.f1, a.f2 + b.f2));
            case "q5" -> withTimestamps(bids(lines), 3)
                    .keyBy(b -> b.f0)
                    .window(SlidingEventTimeWindows.of(Time.seconds(10), Time.seconds(2)))
                    .aggregate(new Count<>(), new WithKey())
                    .windowAll(TumblingEventTimeWindows.of(Time.seconds(2)))
                    .reduce((a, b) -> a.f1 > b.f1 || (a.f1.equals(b.f1) && a.f0 < b.f0) ? a : b);
            case "q6" -> winningBids(lines).keyBy(w -> w.f1).process(new LastTen());
            case "q7" -> withTimestamps(bids(lines), 3)
                    .windowAll(TumblingEventTimeWindows.of(Time.seconds(10)))
                    .reduce((a, b) -> a.f2 >= b.f2 ? a : b);
            case "q8" -> withTimestamps(persons(lines), 4)
                    .join(withTimestamps(auctions(lines), 4))
                    .where(p -> p.f0)
                    .equalTo(a -> a.f1)
                    .window(TumblingEventTimeWindows.of(Time.seconds(10)))
                    .apply((p, a) -> Tuple3.of(p.f0, p.f1, a.f0),
                            TypeInformation.of(new TypeHint<Tuple3<Long, String, Long>>() {}));
            case "q9" -> winningBids(lines);
            case "q10" -> bids(lines).map(b -> b.f0 + "," + b.f1 + "," + b.f2 + "," + b.f3);
            case "q11" -> withTimestamps(bids(lines), 3)
                    .keyBy(b -> b.f1)
                    .window(EventTimeSessionWindows.withGap(Time.seconds(10)))
                    .aggregate(new Count<>(), new WithKey());
            default -> throw new IllegalArgumentException(name);
        };
    }

    private static <T extends org.apache.flink.api.java.tuple.Tuple> DataStream<T> withTimestamps(
            DataStream<T> stream, int field) {
        return stream.assignTimestampsAndWatermarks(
                WatermarkStrategy.<T>forMonotonousTimestamps()
                        .withTimestampAssigner((record, recordTimestamp) -> record.getField(field)));
    }

    private static DataStream<Tuple4<Long, Long, Long, Long>> bids(DataStream<String> lines) {
        return lines.filter(line -> line.startsWith("B"))
                .map(line -> {
                    String[] parts = line.split(",");
                    return Tuple4.of(
                            Long.parseLong(parts[1]), Long.parseLong(parts[2]), Long.parseLong(parts[3]),
                            Long.parseLong(parts[4]));
                })
                .returns(new TypeHint<Tuple4<Long, Long, Long, Long>>() {});
    }

    private static DataStream<Tuple5<Long, Long, Long, Long, Long>> auctions(DataStream<String> lines) {
        return lines.filter(line -> line.startsWith("A"))
                .map(Nexmark::auction)
                .returns(new TypeHint<Tuple5<Long, Long, Long, Long, Long>>() {});
    }

    private static Tuple5<Long, Long, Long, Long, Long> auction(String line) {
        String[] parts = line.split(",");
        return Tuple5.of(
                Long.parseLong(parts[1]), Long.parseLong(parts[2]), Long.parseLong(parts[3]),
                Long.parseLong(parts[4]), Long.parseLong(parts[5]));
    }

    private static DataStream<Tuple5<Long, String, String, String, Long>> persons(DataStream<String> lines) {
        return lines.filter(line -> line.startsWith("P"))
                .map(line -> {
                    String[] parts = line.split(",");
                    return Tuple5.of(
                            Long.parseLong(parts[1]), parts[2], parts[3], parts[4], Long.parseLong(parts[5]));
                })
                .returns(new TypeHint<Tuple5<Long, String, String, String, Long>>() {});
    }

    /** Joins sellers from three states with their category 10 auctions, in either arrival order. */
    public static final class LocalItems
            extends KeyedCoProcessFunction<
                    Long, Tuple5<Long, String, String, String, Long>, Tuple5<Long, Long, Long, Long, Long>,
                    Tuple4<String, String, String, Long>> {
        private transient ValueState<Tuple5<Long, String, String, String, Long>> person;
        private transient ListState<Long> waiting;

        @Override
        public void open(OpenContext context) {
            person = getRuntimeContext().getState(new ValueStateDescriptor<>(
                    "person", TypeInformation.of(new TypeHint<Tuple5<Long, String, String, String, Long>>() {})));
            waiting = getRuntimeContext().getListState(new ListStateDescriptor<>("waiting", Types.LONG));
        }

        @Override
        public void processElement1(
                Tuple5<Long, String, String, String, Long> value, Context context,
                Collector<Tuple4<String, String, String, Long>> out) throws Exception {
            person.update(value);
            for (Long auctionId : waiting.get()) {
                out.collect(Tuple4.of(value.f1, value.f2, value.f3, auctionId));
            }
            waiting.clear();
        }

        @Override
        public void processElement2(
                Tuple5<Long, Long, Long, Long, Long> value, Context context,
                Collector<Tuple4<String, String, String, Long>> out) throws Exception {
            var seller = person.value();
            if (seller == null) {
                waiting.add(value.f0);
            } else {
                out.collect(Tuple4.of(seller.f1, seller.f2, seller.f3, value.f0));
            }
        }
    }

    /**
     * Returns the winning bids. Auctions and bids are first parsed into one tuple type: (auction,
     * seller or bidder, category, expiry or price, ms). A bid has the category -1.
     */
    private static DataStream<Tuple5<Long, Long, Long, Long, Long>> winningBids(DataStream<String> lines) {
        DataStream<Tuple5<Long, Long, Long, Long, Long>> offers = lines
                .filter(line -> !line.startsWith("P"))
                .map(line -> {
                    if (line.startsWith("A")) {
                        return auction(line);
                    }
                    String[] parts = line.split(",");
                    return Tuple5.of(
                            Long.parseLong(parts[1]), Long.parseLong(parts[2]), -1L, Long.parseLong(parts[3]),
                            Long.parseLong(parts[4]));
                })
                .returns(new TypeHint<Tuple5<Long, Long, Long, Long, Long>>() {});
        return withTimestamps(offers, 4).keyBy(offer -> offer.f0).process(new WinningBids());
    }

    /** Emits the highest bid when an auction ends: (auction, seller, category, bidder, price). */
    public static final class WinningBids
            extends KeyedProcessFunction<
                    Long, Tuple5<Long, Long, Long, Long, Long>, Tuple5<Long, Long, Long, Long, Long>> {
        private transient ValueState<Tuple5<Long, Long, Long, Long, Long>> auction;
        private transient ValueState<Tuple5<Long, Long, Long, Long, Long>> best;

        @Override
        public void open(OpenContext context) {
            var type = TypeInformation.of(new TypeHint<Tuple5<Long, Long, Long, Long, Long>>() {});
            auction = getRuntimeContext().getState(new ValueStateDescriptor<>("auction", type));
            best = getRuntimeContext().getState(new ValueStateDescriptor<>("best", type));
        }

        @Override
        public void processElement(
                Tuple5<Long, Long, Long, Long, Long> value, Context context,
                Collector<Tuple5<Long, Long, Long, Long, Long>> out) throws Exception {
            if (value.f2 >= 0) {
                auction.update(value);
                context.timerService().registerEventTimeTimer(value.f3);
                return;
            }
            var item = auction.value();
            if (item != null && value.f4 <= item.f3) {
                var highestBid = best.value();
                if (highestBid == null || value.f3 > highestBid.f3) {
                    best.update(value);
                }
            }
        }

        @Override
        public void onTimer(
                long timestamp, OnTimerContext context, Collector<Tuple5<Long, Long, Long, Long, Long>> out)
                throws Exception {
            var winningBid = best.value();
            if (winningBid != null) {
                var item = auction.value();
                out.collect(Tuple5.of(item.f0, item.f1, item.f2, winningBid.f1, winningBid.f3));
            }
            auction.clear();
            best.clear();
        }
    }

    /** Counts records. */
    public static final class Count<T> implements AggregateFunction<T, Long, Long> {
        @Override
        public Long createAccumulator() {
            return 0L;
        }

        @Override
        public Long add(T value, Long count) {
            return count + 1;
        }

        @Override
        public Long getResult(Long count) {
            return count;
        }

        @Override
        public Long merge(Long a, Long b) {
            return a + b;
        }
    }

    /** Emits (key, count). */
    public static final class WithKey extends ProcessWindowFunction<Long, Tuple2<Long, Long>, Long, TimeWindow> {
        @Override
        public void process(Long key, Context context, Iterable<Long> counts, Collector<Tuple2<Long, Long>> out) {
            for (Long count : counts) {
                out.collect(Tuple2.of(key, count));
            }
        }
    }

    /** Emits (seller, mean of the last ten prices). */
    public static final class LastTen
            extends KeyedProcessFunction<Long, Tuple5<Long, Long, Long, Long, Long>, Tuple2<Long, Double>> {
        private transient ValueState<List<Long>> prices;

        @Override
        public void open(OpenContext context) {
            prices = getRuntimeContext().getState(new ValueStateDescriptor<>("prices", Types.LIST(Types.LONG)));
        }

        @Override
        public void processElement(
                Tuple5<Long, Long, Long, Long, Long> value, Context context, Collector<Tuple2<Long, Double>> out)
                throws Exception {
            List<Long> recent = prices.value() == null ? new ArrayList<>() : prices.value();
            recent.add(value.f4);
            if (recent.size() > 10) {
                recent.remove(0);
            }
            prices.update(recent);
            double sum = 0;
            for (long price : recent) {
                sum += price;
            }
            out.collect(Tuple2.of(value.f1, sum / recent.size()));
        }
    }
}
