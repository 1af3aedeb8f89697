-- The revenue of each country, category and operating system, in windows of 10 seconds.
CREATE TABLE shop_events (
    event_id STRING,
    ts TIMESTAMP(3),
    `type` STRING,
    `user` ROW<id BIGINT, country STRING, tier STRING>,
    device ROW<os STRING, version STRING, agent STRING>,
    page ROW<url STRING, referrer STRING>,
    item ROW<sku STRING, category STRING, price DOUBLE, quantity INT>,
    tags ARRAY<STRING>,
    WATERMARK FOR ts AS ts - INTERVAL '2' SECOND
) WITH ($source_options, 'topic' = '$input', 'format' = '$format');

CREATE TABLE segment_revenue (
    window_start TIMESTAMP(3),
    country STRING,
    category STRING,
    os STRING,
    events BIGINT,
    revenue DOUBLE,
    highest_user BIGINT,
    PRIMARY KEY (window_start, country, category, os) NOT ENFORCED
) WITH ($sink_options);

INSERT INTO segment_revenue
WITH activity AS (
    SELECT `user`.country, item.category, device.os, `user`.id, item.price, item.quantity, ts
    FROM shop_events
    WHERE `type` <> 'heartbeat'
)
SELECT window_start, country, category, os, COUNT(*), SUM(price * quantity), MAX(id)
FROM TABLE(TUMBLE(TABLE activity, DESCRIPTOR(ts), INTERVAL '10' SECOND))
GROUP BY country, category, os, window_start, window_end;
