{{ config(materialized='table', type='batch', connector_properties={
     'connector': 'filesystem', 'path': env_var('SHOP') + '/dear', 'format': 'csv'}) }}
select article, price from {{ source('shop', 'orders') }} where price > 5
